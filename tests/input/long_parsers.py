"""Every parser of users' text, with its slowest inputs: ten times the length may take at most 15
times the CPU time. .ci/measure runs this on Linux.

Each regular expression is also tried on repetitions of its own words and signs, so a new one is
checked without a row here.
"""

import argparse
import ast
import contextlib
import ctypes
import functools
import gc
import importlib
import io
import itertools
import json
import pathlib
import re
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from statistics import fmean, median
from typing import Any

import raftnet
from raftnet.cli import arguments, parsers
from raftnet.cli.editing import notation, typedline, typos
from raftnet.cli.lines.lineplace import parse_line_place
from raftnet.client.calls.transactions import encode_list
from raftnet.client.core.endpoint import endpoint_of
from raftnet.client.transactions import json_object, split_document
from raftnet.client.values.receipts import parse_receipt
from raftnet.client.values.settings import normalized, setting_values
from raftnet.errors import RaftnetError
from raftnet.input import addresses, quantities, timetable
from raftnet.input.jsontext import read_json
from raftnet.input.names import describe_name
from raftnet.input.paths import read_path
from raftnet.input.plaintext import Options, clean_blocks
from raftnet.input.rates import read_rate
from raftnet.input.redaction import hide_tokens
from raftnet.input.repeats import OPTIONS_MAX
from raftnet.input.suggestions import did_you_mean
from raftnet.security import credentials
from raftnet.server.configfile import read_settings
from raftnet.web import idempotency
from raftnet.web.api.routes import Router, read_query
from raftnet.web.api.table import ROUTES
from raftnet.web.auth.crosssite import Guard
from raftnet.web.auth.tokenheader import token_of
from raftnet.web.http.bodies import ChunkedBody
from raftnet.web.http.heads import read_head
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem, Request
from raftnet.web.sqs import attributes, signature
from raftnet.web.sqs.fields import read_fields
from raftnet.zatt import messagepack, settings, stored
from tests.support.timelimits import at_most

RATIO_MAX = 15
LENGTHS = (1_000, 10_000, 100_000)
NEGLIGIBLE_S = 0.000_2  # a shorter time mostly shows the processor's caches
REFUSALS = (RaftnetError, Problem, ValueError, argparse.ArgumentTypeError, SystemExit)
ROUTER, PARSER = Router(ROUTES), parsers.build_parser()
Parser = Callable[[str], object]


def setUpModule():
    """Let glibc keep freed memory. Otherwise only the longer input pays for page faults."""
    ctypes.CDLL(None).mallopt(-1, 2**30)  # M_TRIM_THRESHOLD
    ctypes.CDLL(None).mallopt(-3, 2**25)  # M_MMAP_THRESHOLD


def ignore(_: str) -> None:
    """Drop a warning."""


def document(text: str) -> Any:
    return read_json(text.encode(), json_object)


def in_file(read: Parser, text: str) -> None:
    with tempfile.NamedTemporaryFile() as file:
        file.write(text.encode())
        file.flush()
        read(file.name)


def command_line(text: str) -> None:
    words = typos.meant(text.split(), lambda: PARSER)
    for step in notation.split_arguments(words)[1]:
        typos.check(PARSER.parse_args(step), ignore)


def header(name: str, read: Callable[[Request], object]) -> Parser:
    return lambda text: read(Request("POST", "/", "", {name: text}))


NUMBERS = ("<1>", "<1>!", "1< 000>!", "1.<1>x", "<1s>", "1< >s", "<1>.5k")
ADDRESSES = (
    "<a>:1",
    "<a:1,>",
    "<:>",
    "[<a>",
    "<a://>",
    "<,>",
    "raftnet://<a>@a:1/",
    "<raftnet://>",
)
DOCUMENTS = ('{<"#":1,>"z":1,"z":1}', "[<1.0,>1]", "<[>", "<9>", '"<\\">', "[<,>", "[1,< >]")
LINES = (
    "<a>",
    "<a >",
    '"<a>"',
    '"<\\">',
    'f("<\\">)',
    "f('<\\'>)",
    "f(<“>)",
    "f(<‘>)",
    'f("<é>")',
    "f(<1,>)",
    "<f()→>f()",
    "f<()>",
    "f(<(>)",
    "f(<1 >)",
    "<''>",
)
# fmt: off
# A parser, and the shapes of its inputs. The part in <> is repeated, and # in it counts up.
TABLE: dict[str, tuple[Parser, tuple[str, ...]]] = {
    "duration": (quantities.read_time, NUMBERS),
    "size": (quantities.read_size, NUMBERS),
    "whole number": (quantities.read_whole, NUMBERS),
    "rate": (read_rate, NUMBERS),
    "cron rule": (lambda text: timetable.checked_rule(None, text, None), ("<1,>1 * * * *",)),
    "time zone": (lambda text: timetable.checked_rule(None, "@daily", text), ("A</a>",)),
    "addresses": (addresses.read_addresses, ADDRESSES),
    "URL": (credentials.read_url, ADDRESSES),
    "servers": (endpoint_of, (*ADDRESSES, "<a#:1,>a:1")),
    "token": (credentials.read_token, ("<a>", "a.<0>")),
    "hiding tokens": (hide_tokens, ("<a>", "<.00>", "<raftnet://>", "<secret_access_key=>")),
    "receipt": (parse_receipt, ("<1>", "<1:>")),
    "message id": (arguments.message_id, ("<1>", "<1,>")),
    "resume token": (arguments.resumed, ("<a>", "<a :>")),
    "line token": (parse_line_place, ("<1>", "<1:>")),
    "path": (read_path, ("$<a>", "%<a>", "<a/>")),
    "name": (describe_name, ("<\u200b>", "“<a>")),
    "hint": (lambda text: did_you_mean(text, ["enqueue", "dequeue"]), ("<e>", "<queue>")),
    "lines": (lambda text: list(clean_blocks([text.encode()], "utf-8", Options("", ""))),
              ("<\r\n>", "<\r>")),
    "JSON": (document, DOCUMENTS),
    "transaction": (lambda text: encode_list(*split_document(document(text))), (
        '[<{"get":"k"},>{}]', '[{"enqueue":"q","json":[<1.0,>1]}]', '[{"ack":[<"1:1",>""]}]',
        '[{<"#":1,>"get":"k"}]', '{<"#":1,>"do":[]}', '[{"cancel":"q","ids":[<1#,>1]}]')),
    "settings": (lambda text: setting_values(normalized(document(text))),
                 ('{<"#":1,>"ttl":1}', '{"ttl":"<1>!"}')),
    "configuration": (functools.partial(in_file, lambda path: read_settings(path, {}, ())),
                      (*DOCUMENTS, '{"<a>":1}', '{"cluster":[<"a#:1",>"a:1"]}')),
    "zatt's configuration": (functools.partial(in_file, lambda path: settings.read(
        settings.parser().parse_args(["-c", path]), [], {}, ignore)),
        (*DOCUMENTS, '{"cluster":[<"a#:1",>"a:1"],"port":2}')),
    "zatt's key": (lambda text: stored.key_of(text.encode()), ("zatt/=<1>", "zatt/=x<00>")),
    "MessagePack": (lambda text: messagepack.unpack(
        b"\xdd" + len(text).to_bytes(4) + text.encode("latin-1")), ("<\x01>", "<\x90>", "<\x91>")),
    "prompt": (notation.split_line, LINES),
    "completion": (typedline.read, LINES[:4]),
    "command line": (command_line, (
        "enqueue <a >", "enqueue <“a >", "size <a# >", "<a>", "size --<a>", "-s <a:1, >a:1 size",
        "size <-q a >" + "-q a " * OPTIONS_MAX, "<f() → >f()")),
    "HTTP head": (lambda text: read_head(text.encode(), Limits()), (
        "GET /<é> HTTP/1.1\r\nHost: a\r\n\r\n", "GET http://<a> HTTP/1.1\r\n\r\n", "<G>",
        "GET / HTTP/1.1\r\n<a: b\r\n>\r\n", "GET / HTTP/1.1\r\na:< >b\r\n\r\n")),
    "chunks": (lambda text: ChunkedBody(len(text)).feed(text.encode()),
               ("<1\r\nx\r\n>", "1< >", "0\r\n<a\r\n>")),
    "HTTP path": (lambda text: ROUTER.find(Request("GET", text)),
                  ("</>", "/<a>", "/kv/<%41>", "/queues/<a>/x", "/queues/a/<e>")),
    "query": (lambda text: read_query(ROUTER.find(Request("GET", "/kv/a")).route, text),
              ("wait=<1>!", "<a&>", "<%41>", "wait=<%>")),
    "Authorization": (header("authorization", token_of), ("Basic <QUFB>", "Bearer raftnet://<a>")),
    "Host": (header("host", Guard(True).check), ("<1.>", "[<1:>")),
    "Origin": (header("origin", Guard(True).check), ("a://<a>!", "<a>")),
    "Idempotency-Key": (idempotency.read_key, ('"<\\">', "<a> ")),
    "SQS request": (lambda text: read_fields(text.encode()), DOCUMENTS),
    "SQS policy": (attributes.read_redrive, ("<[>", '{"deadLetterTargetArn":"<arn:>"}')),
    "SQS scope": (header("authorization", signature.scope_of),
                  ("<Credential=>", "< Credential=a>")),
    "SQS signature": (header("authorization", lambda head: signature.read_signature(head, 0)), (
        "AWS4-HMAC-SHA256< >", ("AWS4-HMAC-SHA256 Credential=a/20260101/r/sqs/aws4_request, "
                                f"SignedHeaders=<#;>, Signature={'0' * 64}"))),
    "SQS text to sign": (lambda text: signature.Signature("", "", "", "a", "").text_to_sign(
        Request("POST", text, text, {"a": text})), ("</..>", "<#=a&>", "< \t>")),
}
# fmt: on


def text_of(shape: str, length: int) -> str:
    start, part, end = re.split("[<>]", shape)
    count = length // len(part.replace("#", "123456"))
    return start + "".join(part.replace("#", f"{number:06}") for number in range(count)) + end


def cpu_s(parse: Callable[[Any], object], text: str | bytes) -> float:
    """Return the CPU time of one call, without garbage collections."""
    with contextlib.redirect_stderr(io.StringIO()):
        gc.disable()
        start = time.process_time()
        try:
            with contextlib.suppress(*REFUSALS):
                parse(text)
            return time.process_time() - start
        finally:
            gc.enable()


def worst_ratio(parse: Callable[[Any], object], texts: list[Any]) -> float:
    """Return the largest ratio of two neighbours' times. A miss ends the measurement."""
    worst = 0.0
    for short, long in itertools.pairwise(texts):
        ratios = [
            cpu_s(parse, long) / max(fmean(cpu_s(parse, short) for _ in range(5)), NEGLIGIBLE_S)
            for _ in range(5)
        ]
        worst = max(worst, median(ratios))
        if worst > RATIO_MAX:
            break
    return worst


def expressions() -> Iterator[tuple[str, re.Pattern, str]]:
    """Yield the place of each regular expression, its pattern, and the method that applies it."""
    root = pathlib.Path(raftnet.__file__).parent
    for path in sorted(root.rglob("*.py")):
        source = path.read_text(encoding="utf-8")
        if "\nimport re\n" not in source:
            continue
        name = ".".join(path.relative_to(root.parent).with_suffix("").parts)
        names = vars(importlib.import_module(name))
        for key, value in names.items():
            if isinstance(value, re.Pattern):
                searches = re.search(rf"\b{key}\.(search|sub|split|find)", source)
                yield f"{name}.{key}", value, "findall" if searches else "fullmatch"
            elif isinstance(getattr(value, "__self__", None), re.Pattern):
                yield f"{name}.{key}", value.__self__, value.__name__
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Call) and (
                call := re.fullmatch(
                    r"re\.(?:(\w*match)|search|sub|split|find\w+)", ast.unparse(node.func)
                )
            ):
                first = node.args[0]
                pattern = getattr(first, "value", None) or names.get(getattr(first, "id", ""))
                if pattern is not None:
                    yield f"{name}:{node.lineno}", re.compile(pattern), call[1] or "findall"


def repetitions(pattern: re.Pattern, length: int) -> list[Any]:
    """Return texts that repeat one or two pieces of the pattern, and then fail to match."""
    pieces = sorted(
        {"1", "a", " ", *re.findall(r"[A-Za-z_]{3,}[=:/]*|[^\w()?*+^$|{}]", str(pattern.pattern))}
    )
    texts = [
        (first + second) * (length // len(first + second)) + "\0"
        for first, second in itertools.combinations(["", *pieces], 2)
    ]
    return texts if isinstance(pattern.pattern, str) else [text.encode() for text in texts]


class TestParsers(unittest.TestCase):
    def report(self, title: str, ratios: dict[str, float]) -> None:
        worst = max(ratios, key=ratios.__getitem__)
        for name, ratio in ratios.items():
            if name == worst or ratio > RATIO_MAX:
                at_most(f"{title}, ten times the input ({name})", ratio, RATIO_MAX, "times")

    def test_parsers(self):
        self.report(
            "a parser",
            {
                f"{name}: {json.dumps(shape[:40])}": worst_ratio(
                    parse, [text_of(shape, length) for length in LENGTHS]
                )
                for name, (parse, shapes) in TABLE.items()
                for shape in shapes
            },
        )

    def test_regular_expressions(self):
        ratios = {}
        for place, pattern, method in expressions():
            parse = getattr(pattern, method)
            pairs = zip(repetitions(pattern, 2_000), repetitions(pattern, 20_000), strict=True)
            _, *texts = max((cpu_s(parse, short), short, long) for short, long in pairs)
            ratios[place] = worst_ratio(parse, texts)
        self.assertGreater(len(ratios), 70)
        self.report("a regular expression", ratios)
