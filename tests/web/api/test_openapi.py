"""/openapi.json and the tables of the manual. Whether the former is true: .ci/openapi/check.py."""

import json
import re
import unittest
from collections.abc import Iterator
from typing import Any

from raftnet.web.api import openapi
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.api.table import ROUTES
from tools.lookup.routes import row


def references(value: Any) -> Iterator[str]:
    """All that a document refers to."""
    if isinstance(value, dict):
        if "$ref" in value:
            yield value["$ref"]
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        for each in value:
            yield from references(each)


class DocumentTest(unittest.TestCase):
    """Made of the table of routes."""

    def test_all_routes_are_there_and_all_references_lead_somewhere(self) -> None:
        found = json.loads(json.dumps(openapi.document(ROUTES)))
        operations = [operation for path in found["paths"].values() for operation in path.values()]
        self.assertEqual(len(operations), len(ROUTES))
        names = [operation["operationId"] for operation in operations]
        self.assertEqual(len(set(names)), len(names))
        for reference in references(found):
            place = found
            for word in reference.removeprefix("#/").split("/"):
                place = place[word]
        for path, methods in found["paths"].items():
            for operation in methods.values():
                parts = {each["name"] for each in operation["parameters"] if each["in"] == "path"}
                self.assertEqual(parts, {part.partition("}")[0] for part in path.split("{")[1:]})

    def test_an_unhealthy_cluster_is_reported_as_text(self) -> None:
        answers = openapi.document(ROUTES)["paths"]["/healthz"]["get"]["responses"]
        self.assertEqual(set(answers["503"]["content"]), {"text/plain", "application/problem+json"})

    def test_parameters_that_need_no_value_are_marked(self) -> None:
        marked = {
            parameter["name"]
            for path in openapi.document(ROUTES)["paths"].values()
            for operation in path.values()
            for parameter in operation["parameters"]
            if parameter.get("allowEmptyValue")
        }
        self.assertEqual(marked, {"current", "lines", "peek", "raw", "running"})

    def test_the_pattern_of_a_time_fits_the_forms_of_the_manual(self) -> None:
        patterns = set(
            re.findall(r'"pattern": ("[^"]*ms\|[^"]*")', json.dumps(openapi.document(ROUTES)))
        )
        (pattern,) = map(json.loads, patterns)
        for text in ("10s", "0s", "60s", "250ms", "1h30m", "1.5h", "365d"):
            self.assertRegex(text, pattern)
        for text in ("", "s", "-1s", "10x", "soon"):
            self.assertNotRegex(text, pattern)

    def test_a_table(self) -> None:
        async def answer(_: object) -> None: ...

        routes = [
            Route(
                method,
                "/a/{key*}",
                answer,
                "does",
                {200: "x"},
                (Parameter("wait", str, "so long"),),
                ("If-Match",),
            )
            for method in ("GET", "PUT")
        ]
        self.assertEqual(
            [row(route) for route in routes],
            [
                ("`GET /a/KEY`", "does", "`wait`, `If-Match`"),
                ("`PUT /a/KEY`", "does", "`wait`, `If-Match`"),
            ],
        )


if __name__ == "__main__":
    unittest.main()
