"""The secret file, tokens, URLs, and TLS in memory."""

import base64
import hashlib
import hmac
import os
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from raftnet.errors import FrameError, MalformedError, PinError, RaftnetError
from raftnet.input.addresses import read_addresses
from raftnet.security.credentials import Credential, format_url, is_url, read_url
from raftnet.security.generating import create_secret
from raftnet.security.secret import read_secret
from raftnet.security.tls import Certificates, Tls
from tests.support.secretfiles import secret, secret_file
from tests.support.systems import needs_dev_fd

MAC = "93f04a7d22c8b6e15a0d7c3948f1e2ab"
TOKEN, PIN = f"shop.000000075be1c0de{MAC}", "7d1f0c9a44e2b8365fa0c1d29e8b7a63"
URL = f"raftnet://{TOKEN}@10.0.0.1:5001,[fd00::2]:5001/{PIN}"


class SecretFileTest(unittest.TestCase):
    def setUp(self):
        self.text = Path(secret_file()).read_text()
        self.path = Path(self.enterContext(tempfile.TemporaryDirectory()), "copy")

    def test_pin_and_token_follow_the_documented_formats(self):
        certificate = self.text[
            self.text.index("-----BEGIN CERT") : self.text.index("-----BEGIN RA")
        ]
        pin = hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate)).hexdigest()[:32]
        key = base64.b64decode(self.text.splitlines()[-2])
        mac = hmac.new(key, b"token shop.000000075be1c0de", hashlib.sha256).hexdigest()[:32]
        credential = secret().credential("shop", 0x75BE1C0DE)
        self.assertEqual((len(key), credential), (32, Credential(pin, TOKEN[:21] + mac)))
        self.assertEqual(secret().verify(credential.token), ("shop", 0x75BE1C0DE))
        self.assertIsNone(secret("other").verify(credential.token))
        self.assertNotIn(mac, repr(credential))
        self.assertNotIn(repr(key), repr(secret()))

    def test_a_new_file_is_private_and_replaces_nothing(self):
        self.assertEqual(os.stat(secret_file()).st_mode & 0o777, 0o600)
        self.path.write_text("mine")
        with self.assertRaisesRegex(RaftnetError, "never overwritten"):
            create_secret(str(self.path))
        self.assertEqual(self.path.read_text(), "mine")

    def test_a_full_disk_leaves_no_file(self):
        real = os.fsync

        def fsync(descriptor):
            if self.path.exists():
                raise OSError(28, "No space left on device")
            real(descriptor)

        with mock.patch("os.fsync", fsync), self.assertRaisesRegex(RaftnetError, "No space left"):
            create_secret(str(self.path))
        self.assertFalse(self.path.exists())

    def test_without_openssl_it_says_what_to_install(self):
        with (
            mock.patch.dict(os.environ, PATH=str(self.path.parent)),
            self.assertRaisesRegex(RaftnetError, "`openssl`: install it"),
        ):
            create_secret(str(self.path))

    def test_a_file_cut_anywhere_is_refused(self):
        for size in range(len(self.text) - 1):
            self.path.write_text(self.text[:size])
            with self.assertRaisesRegex(MalformedError, "^[^\n]*copy it again[^\n]*$"):
                read_secret(self.path)

    def test_a_file_saved_on_windows_works(self):
        self.path.write_bytes(self.text.replace("\n", "\r\n").encode("utf-8-sig"))
        copy = read_secret(self.path)
        self.assertEqual(copy.credential(), secret().credential())
        Certificates([copy])

    def test_a_file_in_utf_16_works(self):
        windows = self.text.replace("\n", "\r\n")
        for data in (
            (mark + windows).encode(encoding)
            for mark in ("\ufeff", "")
            for encoding in ("utf-16-le", "utf-16-be")
        ):
            with self.subTest(data[:8]):
                self.path.write_bytes(data)
                copy = read_secret(self.path)
                self.assertEqual(copy.credential(), secret().credential())
                Certificates([copy])

    def test_lines_may_end_with_carriage_returns_alone(self):
        self.path.write_bytes(self.text.replace("\n", "\r").encode())
        Certificates([read_secret(self.path)])

    @needs_dev_fd
    def test_a_pipe_can_be_used_twice_and_is_not_mistaken_for_the_next(self):
        for name in ("cluster", "other"):
            reader, writer = os.pipe()
            os.write(writer, Path(secret_file(name)).read_bytes())
            os.close(writer)
            with open(reader, "rb"):
                for _ in range(2):
                    piped = read_secret(f"/dev/fd/{reader}")
                    self.assertEqual(piped.credential(), secret(name).credential())
            Certificates([piped])
            self.assertNotIn("PRIVATE", repr(piped))

    def test_a_copy_is_private_and_temporary_and_a_plain_file_needs_none(self):
        self.path.write_text(self.text, "utf-16")
        for has_proc in (True, False):
            with (
                mock.patch("os.path.isdir", os.path.isdir if has_proc else lambda _: False),
                read_secret(self.path).plain_file() as path,
            ):
                self.assertEqual(
                    (Path(path).read_text(), os.stat(path).st_mode & 0o777), (self.text, 0o600)
                )
            self.assertFalse(os.path.exists(path))
        with secret().plain_file() as path:
            self.assertEqual(path, secret_file())

    def test_a_copy_needs_no_function_that_windows_lacks(self):
        self.path.write_text(self.text, newline="\r\n")
        with mock.patch.dict(vars(os)):
            for name in ("fchmod", "memfd_create"):
                vars(os).pop(name, None)
            with read_secret(self.path).plain_file() as path:
                self.assertEqual(Path(path).read_bytes(), self.text.encode())

    def test_a_new_file_has_line_feeds_whatever_openssl_prints(self):
        def run(*arguments, real=subprocess.run, **options):
            done = real(*arguments, **options)
            done.stdout = done.stdout.replace(b"\n", b"\r\n")
            return done

        with mock.patch("subprocess.run", run):
            create_secret(str(self.path))
        self.assertNotIn(b"\r", self.path.read_bytes())

    def test_a_key_of_another_certificate_is_refused(self):
        other = Path(secret_file("other")).read_text()
        self.path.write_text(
            other[: other.index("-----BEGIN CERT")]
            + self.text[self.text.index("-----BEGIN CERT") :]
        )
        with self.assertRaisesRegex(MalformedError, "rejects its key"):
            Certificates([read_secret(self.path)])

    def test_only_a_file_that_all_can_read_gets_a_warning(self):
        self.path.write_text(self.text)
        for mode, warns in ((0o600, False), (0o440, False), (0o644, True)):
            self.path.chmod(mode)
            self.assertEqual("chmod 600" in read_secret(self.path).warning, warns)


class UrlTest(unittest.TestCase):
    def test_round_trip(self):
        parts = (["10.0.0.1:5001", "[fd00::2]:5001"], Credential(PIN, TOKEN))
        self.assertEqual(format_url(*parts), URL)
        for pasted in (URL, f' "{URL}"\r\n', URL + "/"):
            self.assertEqual(read_url(pasted), parts)

    def test_a_scheme_alone_makes_no_url(self):
        for text in ("raftnet://a:1", "raftnet://a:1/", "raftnet://a:1,raftnet://b:2"):
            self.assertFalse(is_url(text), text)

    def test_no_error_shows_the_token(self):
        for place in range(len(URL)):
            for wrong in (URL[:place], URL[place:], URL[:place] + URL[place + 1 :]):
                try:
                    (read_url if is_url(wrong) else read_addresses)(wrong)
                except MalformedError as error:
                    self.assertNotIn(MAC[:-1], str(error))
                    self.assertNotIn(MAC[1:], str(error))


class TlsTest(unittest.TestCase):
    def connect(self):
        server, client = Certificates([secret()]).accept(), Tls.client([secret().credential()])
        server.handshake(client.handshake(server.handshake(client.handshake())))
        return server, client

    def test_records_in_any_slicing(self):
        server, client = self.connect()
        pieces = [b"a", bytes(range(256)) * 300, b"b", b"c"]
        for size in (1, 1000, 16_385, 10**6):
            data = b"".join(map(client.encrypt, pieces))
            got = [server.decrypt(data[at : at + size]) for at in range(0, len(data), size)]
            self.assertEqual(b"".join(got), b"".join(pieces))

    def test_a_replayed_record_is_damage(self):
        server, client = self.connect()
        record = client.encrypt(b"once")
        server.decrypt(record)
        self.assertRaises(FrameError, server.decrypt, record)

    def test_a_client_returns_no_byte_for_another_certificate(self):
        server = Certificates([secret("other")]).accept()
        client = Tls.client([secret().credential()])
        with self.assertRaises(PinError) as raised:
            client.handshake(server.handshake(client.handshake()))
        self.assertFalse(raised.exception.is_plain or client.is_established)
