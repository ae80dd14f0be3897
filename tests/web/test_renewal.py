"""HTTPS: renewed certificates, SIGHUP, and the end of a certificate."""

import contextlib
import http.client
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
from unittest import mock

from raftnet.localcluster.processes import (
    LocalCluster,
    free_ports,
    port_is_taken,
    wait_until,
)
from raftnet.localcluster.webprocess import WebProcess
from raftnet.security.generating import make_key_pair
from raftnet.web import certificates, command
from tests.web.http.serving import HOST, LIMIT_S
from tools.processes import ROOT

DAY_S = 86_400


def setUpModule():
    if shutil.which("openssl") is None:
        raise unittest.SkipTest("the program openssl is missing")


def write_pair(folder, days=90):
    """Write a new pair, and return the certificate as DER."""
    key, certificate = make_key_pair(days=days)
    folder.mkdir(exist_ok=True)
    (folder / "key.pem").write_bytes(key)
    (folder / "cert.pem").write_bytes(certificate)
    return ssl.PEM_cert_to_DER_cert(certificate.decode())


def dates_of(path):
    lines = subprocess.check_output(["openssl", "x509", "-noout", "-dates", "-in", path], text=True)
    return [ssl.cert_time_to_seconds(line.partition("=")[2]) for line in lines.splitlines()]


class Following(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.certificate, self.key = self.folder / "cert.pem", self.folder / "key.pem"

    def start(self):
        with mock.patch("sys.stderr"):
            self.served = command._https(
                command._parser().parse_args(["--https", str(self.folder)]), None
            )

    def presented(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = context.wrap_bio(down, up)
        for end in (client, self.served.wrap(None)._context.wrap_bio(up, down, True)) * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        client.do_handshake()
        return client.getpeercert(True)

    def logged(self, checks=3, ahead_s=0):
        """Check the files, and return the lines that this logs."""
        with (
            mock.patch("time.time", return_value=time.time() + ahead_s),
            mock.patch("logging.Logger.handle") as handle,
        ):
            for _ in range(checks):
                self.served.check()
        return [call.args[0].getMessage() for call in handle.call_args_list]

    def assert_logs(self, pattern, **how):
        (line,) = self.logged(**how)
        self.assertRegex(line, pattern)

    def test_the_old_certificate_stays_until_both_files_are_whole_and_match(self):
        old = write_pair(self.folder)
        self.start()
        self.assertEqual(self.logged(), [])
        key, certificate = make_key_pair(days=90)
        for path, data, problem in (
            (self.certificate, certificate[:300], "no complete CERTIFICATE"),
            (self.certificate, certificate, "is not the key"),
            (self.key, None, "cannot read"),
            (self.certificate, None, "cannot read"),
            (self.key, key, "cannot read"),
        ):
            path.unlink(missing_ok=True)
            if data is not None:
                path.write_bytes(data)
            self.assert_logs(f"^still serving the previous certificate: .*{problem}")
            self.assertEqual(self.presented(), old)
        self.certificate.write_bytes(certificate)
        self.assert_logs("^loaded the certificate .*cert.pem', valid until 2")
        self.assertEqual(self.presented(), ssl.PEM_cert_to_DER_cert(certificate.decode()))

    def test_a_check_between_the_two_files_gives_no_warning(self):
        self.start()
        self.key.write_bytes(make_key_pair()[0])
        self.assertEqual(self.logged(1), [])
        new = write_pair(self.folder)
        self.assert_logs("^loaded")
        self.assertEqual(self.presented(), new)

    def test_a_secret_volume_of_kubernetes(self):
        write_pair(self.folder / "..1")
        (self.folder / "..data").symlink_to("..1")
        for path in (self.certificate, self.key):
            path.symlink_to(f"..data/{path.name}")
        self.start()
        new = write_pair(self.folder / "..2")
        (self.folder / "..data_tmp").symlink_to("..2")
        os.replace(self.folder / "..data_tmp", self.folder / "..data")
        shutil.rmtree(self.folder / "..1")
        self.assert_logs("^loaded")
        self.assertEqual(self.presented(), new)

    def test_a_new_certificate_suits_apple_and_its_end_is_announced_daily(self):
        self.start()
        start, end = dates_of(self.certificate)
        self.assertLess(end - start, 825 * DAY_S)
        left_s = end - time.time()
        self.assertEqual(self.logged(ahead_s=left_s - 31 * DAY_S), [])
        for days, verb in ((29.5, "expires"), (28, "expires"), (-1, "expired")):
            self.assert_logs(
                f"{verb} on {time.strftime('%Y-%m-%d', time.gmtime(end))}.*delete "
                "both files, restart",
                ahead_s=left_s - days * DAY_S,
            )

    def test_a_short_lived_certificate_gets_a_later_warning(self):
        write_pair(self.folder, 6)
        self.start()
        self.assertEqual(self.logged(ahead_s=4 * DAY_S), [])
        self.assert_logs("expires on", ahead_s=5 * DAY_S)

    def test_a_certificate_of_an_earlier_release_is_kept(self):
        old = write_pair(self.folder, 36_500)
        self.start()
        self.assertEqual((self.logged(), self.presented()), ([], old))
        data = self.certificate.read_bytes()
        for pem in (b"subject=text\n" + data.replace(b"\n", b"\r\n"), self.key.read_bytes() + data):
            self.assertEqual(
                [each.timestamp() for each in certificates.validity(pem)],
                dates_of(self.certificate),
            )
        for pem in (b"", data[:100], data[:60] + data[-27:]):
            self.assertIsNone(certificates.validity(pem))


class Processes(unittest.TestCase):
    def test_the_web_process_loads_by_itself_and_on_sighup(self):
        cluster = self.enterContext(LocalCluster(1))  # it need not run
        folder = pathlib.Path(cluster.directory, "https")
        write_pair(folder)
        (port,) = free_ports(1)
        web = self.enterContext(WebProcess(cluster, port))
        web.arguments += ["--https", str(folder)]
        web.start()
        wait_until(lambda: "open https" in web.log_text(), LIMIT_S, "the web process listens")
        new = write_pair(folder)
        wait_until(lambda: "loaded the certificate" in web.log_text(), LIMIT_S, "it is loaded")
        web.signal(signal.SIGHUP)
        wait_until(lambda: web.log_text().count("loaded the") == 2, LIMIT_S, "it is loaded again")
        served = ssl.get_server_certificate((HOST, port), timeout=LIMIT_S)
        self.assertEqual(ssl.PEM_cert_to_DER_cert(served), new)
        self.assertEqual(web.interrupt(), 0)

    def test_sighup_ends_it_only_if_its_terminal_was_closed(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        port, node = free_ports(2)
        ours, theirs = os.openpty()

        def log_in():
            signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
            os.login_tty(theirs)

        web = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "raftnet",
                "web",
                "--listen",
                str(port),
                "--servers",
                f"{HOST}:{node}",
                "--plots",
                f"{folder}/plots",
            ],
            cwd=ROOT,
            preexec_fn=log_in,  # noqa: PLW1509
        )
        self.addCleanup(web.wait)
        self.addCleanup(web.kill)
        os.close(theirs)
        with open(ours, "rb") as terminal:
            next(line for line in terminal if b"open http://" in line)
            web.send_signal(signal.SIGHUP)
            connection = http.client.HTTPConnection(HOST, port, timeout=LIMIT_S)
            self.addCleanup(connection.close)
            connection.request("GET", "/openapi.json")
            self.assertEqual(connection.getresponse().status, 200)
        self.assertEqual(web.wait(LIMIT_S), 0)

    def test_sighup_keeps_plain_http_but_closing_the_terminal_ends_a_local_cluster(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        ports = free_ports(2)
        ours, theirs = os.openpty()
        runner = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "raftnet",
                "cluster",
                "--nodes",
                "1",
                "--port",
                str(ports[0]),
                "--web-port",
                str(ports[1]),
                "--data",
                folder,
            ],
            cwd=ROOT,
            preexec_fn=lambda: os.login_tty(theirs),  # noqa: PLW1509
        )
        self.addCleanup(runner.wait)
        self.addCleanup(runner.terminate)
        os.close(theirs)
        with open(ours, "rb") as terminal:
            web_pid = int(next(line for line in terminal if b"http://" in line).split()[2])
            next(line for line in terminal if b"Press Ctrl-C" in line)
            wait_until(lambda: port_is_taken(f"{HOST}:{ports[1]}"), LIMIT_S, "the web process")
            os.kill(web_pid, signal.SIGHUP)
            connection = http.client.HTTPConnection(HOST, ports[1], timeout=LIMIT_S)
            self.addCleanup(connection.close)
            connection.request("GET", "/openapi.json")
            self.assertEqual(connection.getresponse().status, 200)
        runner.wait(LIMIT_S)
        self.assertEqual([port for port in ports if port_is_taken(f"{HOST}:{port}")], [])


if __name__ == "__main__":
    unittest.main()
