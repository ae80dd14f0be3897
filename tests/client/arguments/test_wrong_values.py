"""Each public call does what its caller meant, or raises one line that names the parameter."""

import asyncio
import re
import unittest

from raftnet.client import MalformedError
from raftnet.tasks import TaskError
from tests.client.arguments.calls import public_calls
from tests.client.arguments.examples import Live, companions_of, example_of
from tests.client.arguments.mistakes import NOTHING, OMITTED, meaning, wrong_values
from tests.client.arguments.scene import open_scene

# The other words by which an error may name a parameter.
ALSO_NAMED = {
    "addresses": "members",
    "history_size": "history's size",
    "KeyMapping.update.pairs": "value",
    "Transaction.enqueue.json": "messages",
}


class ExamplesTest(unittest.TestCase):
    def test_every_parameter_has_an_example(self):
        for call in public_calls():
            for parameter in call.parameters:
                example_of(call, parameter)


class WrongValuesTest(unittest.TestCase):
    def test_every_parameter(self):
        with self.assertLogs("raftnet"):  # a deploy warns that it removes earlier trials' schedules
            faults = asyncio.run(find_faults())
        if faults:
            self.fail("\n".join(["these values are mishandled:", *faults]))


async def find_faults():
    faults = []
    async with open_scene() as scene:
        for call in public_calls():
            subject = await scene.subject(call)
            for parameter in call.parameters:
                faults += await Trial(scene, call, subject, parameter).faults()
    return faults


class Trial:
    """Tries the wrong values in one parameter of one call."""

    def __init__(self, scene, call, subject, parameter):
        self.scene, self.call, self.subject, self.parameter = scene, call, subject, parameter
        self.others = {name: self.example(name)[0] for name in companions_of(call, parameter)}

    def example(self, parameter):
        value, kind = example_of(self.call, parameter)
        return getattr(self.scene, value.attribute) if isinstance(value, Live) else value, kind

    async def effect(self, value):
        arguments = self.others if value is OMITTED else self.others | {self.parameter: value}
        return await self.scene.effect(self.call, self.subject, arguments)

    async def faults(self):
        """Return a line for each value that the call mishandles."""
        example, kind = self.example(self.parameter)
        await self.effect(example)  # raises if the example is not valid
        start = f"{self.call.owner}.{self.call.name}({self.parameter}="
        faults = []
        for value in wrong_values(example, kind):
            if fault := await self.fault(value, meaning(value, example, kind)):
                faults.append(f"{start}{value!r:.40}) {fault}")
        if self.scene.new_requests():
            faults.append(f"{start}...) writes before it raises an error")
        return faults

    async def fault(self, value, meant):
        """Return what is wrong with the call's handling of this value, or None."""
        try:
            effect = await self.effect(value)
        except Exception as error:  # noqa: BLE001  # an unexplained one is reported
            return None if self.is_explained(error) else f"raises {error!r:.200}"
        if meant is NOTHING:
            return f"is accepted, with the effect {effect!r:.200}"
        if meant is value:
            return None
        try:
            expected = await self.effect(meant)
        except Exception as error:  # noqa: BLE001  # it is reported
            expected = error
        if effect != expected:
            return f"has the effect {effect!r:.200} instead of {expected!r:.200}"
        return None

    def is_explained(self, error):
        """Return whether an error is one line with the parameter's name. That may be in the
        singular, or lack its `_s`. A transaction may name the position of an operation instead."""
        text = str(error)
        if not isinstance(error, MalformedError | TypeError | TaskError) or "\n" in text:
            return False
        words = [re.sub("_?s?_?$", "", self.parameter)]
        for key in (self.parameter, f"{self.call.title}.{self.parameter}"):
            if key in ALSO_NAMED:
                words.append(ALSO_NAMED[key])
        if self.call.title == f"Transaction.{self.parameter}":
            words.append("operation 1")
        return bool(re.search(rf"(?i)(?<![a-z])({'|'.join(words)})s?(?![a-z])", text))
