"""Signature Version 4, compared with AWS's test suite and with signatures made by botocore."""

import unittest

from raftnet.web.http.messages import Request
from raftnet.web.sqs.errors import SqsError
from raftnet.web.sqs.signature import Signature, read_signature, scope_of

SECRET_KEY = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"  # the one in AWS's examples
TIME, NOW_S = "20150830T123600Z", 1_440_938_160
# post-vanilla and get-vanilla-query-order-key-case: method, query and signature
PUBLISHED = (
    ("POST", "", "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"),
    (
        "GET",
        "Param2=value2&Param1=value1",
        "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
    ),
)
# From SigV4Auth of botocore 1.45.8: URL, body, further headers and signature
RECORDED = (
    (
        "/",
        '{"MessageBody": "é"}',
        {},
        "2a45bfb8165f25002a4d049ad0f96a3ea3486b08c1951c5b41b234b29f75a751",
    ),
    (
        "/000000000000/a%20b.fifo",
        "{}",
        {},
        "f9c317bbc0559afdfb81e4dc11554042581753e93a630bdf3711f80268032424",
    ),
    (
        "//a/./b/../c//",
        "{}",
        {},
        "27fc4c819e669a8a25cd11f534e9220d7fccf24fe12bb44188f273bea2a3c1bc",
    ),
    (
        "/?b=%2F&a=&a-b=1",
        "",
        {},
        "1658830e52ac57c10a7b8689c68896cbd10eed757834230842c52fa2307b91c2",
    ),
    (
        "/",
        "{}",
        {"x-note": "a   b \t c"},
        "c6c0db565e58f4cc61368c9a17b0053b0f277329a5cac03e8e3ab3fbc3853e83",
    ),
)


def request_of(url, body, more, value):
    headers = {
        "host": "localhost:8080",
        "x-amz-date": TIME,
        "x-amz-target": "AmazonSQS.SendMessage",
    } | more
    headers["authorization"] = (
        "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/eu-west-1/sqs/aws4_request, "
        f"SignedHeaders={';'.join(sorted(headers))}, Signature={value}"
    )
    return Request("POST", *url.partition("?")[::2], headers, body.encode())


REQUEST = request_of(*RECORDED[0])


def edited(header, old, new):
    """Return REQUEST with a part of one header replaced."""
    assert old in REQUEST.headers[header]
    return REQUEST._replace(
        headers=REQUEST.headers | {header: REQUEST.headers[header].replace(old, new)}
    )


def is_genuine(request, secret_key=SECRET_KEY):
    signed = read_signature(request, NOW_S)
    return signed.matches(signed.text_to_sign(request), secret_key)


class SignatureTest(unittest.TestCase):
    def refused(self, code, request, now_s=NOW_S):
        with self.assertRaises(SqsError) as raised:
            read_signature(request, now_s)
        self.assertEqual(raised.exception.code, code, request)
        self.assertTrue(str(raised.exception).isprintable())
        self.assertNotIn("AKIDEXAMPLE", str(raised.exception))  # it may be a misplaced secret

    def test_published_signatures(self):
        for method, query, value in PUBLISHED:
            signed = Signature(
                "AKIDEXAMPLE",
                "20150830/us-east-1/service/aws4_request",
                TIME,
                "host;x-amz-date",
                value,
            )
            text = signed.text_to_sign(
                Request(method, "/", query, {"host": "example.amazonaws.com", "x-amz-date": TIME})
            )
            self.assertTrue(signed.matches(text, SECRET_KEY), method)

    def test_recorded_signatures(self):
        for recorded in RECORDED:
            self.assertTrue(is_genuine(request_of(*recorded)), recorded)
        self.assertTrue(is_genuine(edited("authorization", ", ", ",")))
        self.assertTrue(is_genuine(REQUEST._replace(headers=REQUEST.headers | {"via": "proxy"})))

    def test_every_signed_part_counts(self):
        self.assertFalse(is_genuine(REQUEST, SECRET_KEY[:-1]))
        for request in (
            REQUEST._replace(body=b"{}"),
            REQUEST._replace(path="/a"),
            REQUEST._replace(query="a"),
            edited("host", "8080", "8081"),
            edited("host", "l", "\xff"),
            edited("x-amz-target", "Send", "Delete"),
            edited("x-amz-date", "00Z", "01Z"),
            edited("authorization", "eu-", "us-"),
            edited("authorization", "=host;", "=absent;host;"),
        ):
            self.assertFalse(is_genuine(request), request)

    def test_clocks_may_differ_by_15_minutes(self):
        for sign in (1, -1):
            self.assertEqual(read_signature(REQUEST, NOW_S + sign * 900).key_id, "AKIDEXAMPLE")
            self.refused("RequestExpired", REQUEST, NOW_S + sign * 901)
        for year in ("0001", "9999"):
            self.refused("RequestExpired", edited("x-amz-date", "2015", year))

    def test_malformed_headers(self):
        self.refused("MissingAuthenticationToken", Request("POST", "/"))
        self.refused("MissingAuthenticationToken", edited("authorization", "AWS4", "Bearer "))
        for old, new in (
            ("host;", ""),
            (";x-amz-target", ""),
            ("host;", "host;host;"),
            ("Signature=", "Signature=\xe9"),
            ("/aws4_request", ""),
            ("eu-", "/"),
        ):
            self.refused("IncompleteSignature", edited("authorization", old, new))
        for time in ("", "20150830", "20150830T123600", "20151330T123600Z", "\x9b" * 500):
            self.refused("IncompleteSignature", edited("x-amz-date", TIME, time))
        for old, new in (("/sqs/", "/s3/"), ("20150830", "20150829")):
            self.refused("SignatureDoesNotMatch", edited("authorization", old, new))

    def test_the_scope_has_a_default(self):
        self.assertEqual(scope_of(REQUEST), ("eu-west-1", "sqs"))
        self.assertEqual(scope_of(Request("POST", "/")), ("local", "sqs"))


if __name__ == "__main__":
    unittest.main()
