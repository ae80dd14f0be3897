"""How the program reads and writes the items of a state in a snapshot (files.md, State in a
snapshot). The others, and what a Layout is: layouts.py, layoutkinds.py.
"""

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.clients import keptleases
from raftnet.machine.clients.closedsessions import ROW
from raftnet.machine.contents.senttimes import runs
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.waits import Wait
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.bodies import BodyReader, BodyWriter
from raftnet.machine.snapshot.sections import SECTIONS, SectionNumber
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.throttle import Allowance
from tests.wire.document import DOCUMENT, fill
from tests.wire.layoutkinds import Layout, of_tuple

_U64_MAX = 2 ** 64 - 1


def machine_above_all() -> Machine:
    """An empty one whose counters are above everything."""
    machine = Machine(MachineConfig(), WireConfig())
    machine.time_ms = machine.applied_index = machine.executor.next_message_id = _U64_MAX
    machine.executor.waits.next_number = machine.executor.leases.next_delivery = _U64_MAX
    machine.executor.kv.version = _U64_MAX
    return machine


def _with_item(section: int, data: bytes) -> Machine:
    """A machine with that item of a section."""
    machine = machine_above_all()
    machine.state_version = STATE_VERSION
    if section == SectionNumber.SENT:               # of messages that there are
        queue = machine.executor.queues.make(data[1:1 + data[0]])
        queue.restore((5, 6, 8), [b"a", b"b", b"c"], 3)
    if section == SectionNumber.WAIT_LEASES:        # it is about a wait that there is
        wait = Wait(data[:16], int.from_bytes(data[16:24], "big"), 5, 1, b"q", 1)
        machine.executor.waits.restore(wait)
        machine.executor.queues.make(b"q").add_waiter(wait)
    if section == SectionNumber.THROTTLE:           # a credit follows the allowance
        machine.executor.throttle.set(Allowance(few=1))
    if section == SectionNumber.DEDUP_PERIODS:      # of an id that there is
        dedup = machine.executor.queues.make(data[1:1 + data[0]]).dedup = Dedup()
        dedup.add(b"id", 1, 1)
    if section == SectionNumber.DIGESTS:            # of a session that there is
        machine.sessions.open(data[:16], 0)
    bodies = BodyReader(STATE_VERSION, machine.executor.pager)
    (loader,) = [found.make_loader(machine, bodies) for found in SECTIONS
                 if found.number == section]
    assert loader.item(data, 0, True) == len(data)
    loader.end()
    return machine


def of_item(section: int, names: str, values_of, unseen=(), **given) -> Layout:
    """Of an item in a section of the state."""
    def again(data: bytes) -> bytes:
        (found,) = [found for found in SECTIONS if found.number == section]
        items = list(found.encode(_with_item(section, data), BodyWriter(STATE_VERSION)))
        return b"".join(items[1:] if section == SectionNumber.THROTTLE else items)
    return Layout(lambda data: dict(zip(names.split(), values_of(_with_item(section, data)),
                                        strict=True)), again, given, unseen)


def _queue_values(machine: Machine) -> tuple:
    ((name, queue),) = machine.executor.queues.by_name.items()
    return name, list(queue.ids), list(queue.messages)


def _wait_values(machine: Machine) -> tuple:
    (wait,) = machine.executor.waits.pending.values()
    return (wait.session, wait.first_sequence, wait.deadline_ms, wait.number, wait.count,
            wait.queue)


def _session_values(machine: Machine) -> tuple:
    ((session_id, session),) = machine.sessions.by_id.items()
    return session_id, session.last, session.used_ms, session.firsts, session.replies


def _closed_values(machine: Machine) -> tuple:
    (row,) = machine.sessions.closed.rows()
    return ROW.unpack(row)


def _counter_values(machine: Machine) -> tuple:
    return machine.executor.leases.next_delivery, machine.executor.kv.version


def _settings_values(machine: Machine) -> tuple:
    ((name, queue),) = machine.executor.queues.by_name.items()
    dead_letter, *numbers = queue.settings
    encoded = [number.to_bytes(8, "big") for number in numbers]
    return (name, b"".join(encoded[:8]), dead_letter, numbers[8], b"".join(encoded[9:12]),
            queue.free_ns, numbers[12])


def _level_values(machine: Machine) -> tuple:
    ((name, queue),) = machine.executor.queues.by_name.items()
    ((priority, level),) = queue.levels.items()
    return name, priority, list(level.ids), list(level.messages)


def _leased_values(machine: Machine) -> tuple:
    (lease,) = machine.executor.leases.by_delivery.values()
    message = lease.message
    return (lease.queue, 1, message.place, message.id, message.priority, message.deliveries,
            message.expires_ms, lease.deadline_ms, lease.delivery, lease.taken_ms, lease.consumer,
            message.origin, message.history, message.body, message.sent_ms, 1, message.tags)


def _wait_lease_values(machine: Machine) -> tuple:
    (wait,) = machine.executor.waits.pending.values()
    return wait.session, wait.first_sequence, wait.lease_ms, wait.consumer, (
        wait.tells_sent + 2 * wait.options)


def _sent_values(machine: Machine) -> tuple:
    ((name, queue),) = machine.executor.queues.by_name.items()
    counts, times = zip(*runs(queue.sent, queue.ids), strict=True)
    return name, 0, list(counts), list(times)


def _dedup_values(machine: Machine) -> tuple:
    ((name, queue),) = machine.executor.queues.by_name.items()
    ((dedup_id, (message_id, expires_ms)),) = queue.dedup.by_id.items()
    return name, expires_ms, message_id, dedup_id


def _period_values(machine: Machine) -> tuple:
    ((name, queue),) = machine.executor.queues.by_name.items()
    (period,) = queue.dedup.shortened()
    return name, period.end_id, period.expires_ms


def _digest_values(machine: Machine) -> tuple:
    ((session_id, session),) = machine.sessions.by_id.items()
    return session_id, session.digest


def _key_values(machine: Machine) -> tuple:
    ((key, item),) = machine.executor.kv.by_key.items()
    return key, item.version, item.expires_ms, item.value


_EVENT, _EVENT_VALUES = fill(DOCUMENT.layouts()["Event"], {"reason": 2})
ITEM_LAYOUTS = {
    ("Messages of a queue",): of_item(
        SectionNumber.QUEUES, "queue ids messages", _queue_values, ("count", "lengths"), count=2,
        ids=[5, 6], lengths=[1, 2], messages=(b"abb", [b"a", b"bb"])),
    ("Waiting dequeue",): of_item(
        SectionNumber.WAITS, "session sequence deadline_ms wait_number wanted queue",
        _wait_values),
    ("Session in the state",): of_item(
        SectionNumber.SESSIONS, "session last used_ms sequences replies", _session_values,
        ("count", "lengths"), count=2, sequences=[5, 6], lengths=[1, 2],
        replies=(b"abb", [b"a", b"bb"])),
    ("Kept lease",): of_tuple(keptleases._REFERENCE.unpack, keptleases._REFERENCE.pack,
                              "first_delivery delivery_count"),
    ("Digest of a session",): of_item(SectionNumber.DIGESTS, "session digest", _digest_values,
                                      digest=2**63 + 2),
    ("Closed session",): of_item(SectionNumber.CLOSED_SESSIONS, "session last closed_ms",
                                 _closed_values),
    ("Counters",): of_item(SectionNumber.COUNTERS, "next_delivery version", _counter_values),
    ("Settings of a queue",): of_item(
        SectionNumber.SETTINGS, "queue settings dead_letter expired limits free_ns paused",
        _settings_values, expired=1, paused=1,
        limits=bytes(range(24)), free_ns=((2**70).to_bytes(16), 2**70),
        settings=b"".join(number.to_bytes(8, "big") for number in (5, 6, 7, 8, 1, 9, 10, 11))),
    ("Messages of a priority",): of_item(
        SectionNumber.LEVELS, "queue priority ids messages", _level_values, ("count", "lengths"),
        priority=3, count=2, ids=[5, 6], lengths=[1, 2], messages=(b"abb", [b"a", b"bb"])),
    ("Message in the state",): of_item(
        SectionNumber.MESSAGES, "queue where place id priority deliveries expires_ms until_ms "
        "delivery taken_ms consumer origin history message sent_ms flags rest", _leased_values,
        ("events", "length"), flags=1, rest=fill(DOCUMENT.layouts()["Tags"], {})[0],
        where=1, place=9_000, id=8_000, priority=3, until_ms=7_000, taken_ms=6_000, events=1,
        history=(_EVENT, (tuple(_EVENT_VALUES.values()),)), length=2, message=b"mm"),
    ("Waiting lease",): of_item(SectionNumber.WAIT_LEASES, "session sequence lease_ms consumer "
                                "form", _wait_lease_values, form=7),
    ("Deduplication id",): of_item(SectionNumber.DEDUP, "queue expires_ms id dedup_id",
                                   _dedup_values),
    ("Deduplication period",): of_item(SectionNumber.DEDUP_PERIODS, "queue end_id expires_ms",
                                       _period_values),
    ("Credits of a queue",): of_item(SectionNumber.THROTTLE, "queue credits",
                                     lambda machine: machine.executor.throttle.credits.popitem()),
    ("Key in the state",): of_item(SectionNumber.KEYS, "key version expires_ms value", _key_values,
                                   ("length",), length=2, value=b"vv"),
    ("Times of messages",): of_item(
        SectionNumber.SENT, "queue priority messages sent_ms", _sent_values, ("count",),
        priority=0, count=2, messages=[1, 2], sent_ms=[7, 9]),
}
