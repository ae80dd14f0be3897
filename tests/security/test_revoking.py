"""How a node decides about a token, and how it ends one that is revoked or has expired."""

from raftnet.config import Config
from raftnet.errors import ErrorCode
from raftnet.node.auth.connectionrights import CLOSED_A_TURN
from raftnet.wire import commands, kvcommands, queuecommands, requests, tokens
from raftnet.wire.auth import Grant, Role
from raftnet.wire.frames import Kind
from raftnet.wire.watches import WatchWhat, encode_watch
from tests.node.snapshots.test_snapshots import small
from tests.node.test_applying_beside import Later
from tests.security.tokennodes import HOUR_MS, ROOT, TokenCase

WAIT = commands.encode_dequeue(b"q", 1, 10_000)
ENQUEUE = commands.encode_enqueue(b"q", [b"m"])
REVOKE = tokens.encode_token_delete("shop")
MUCH = commands.encode_execute([kvcommands.encode_kv_put(b"k", b"v")] * 100)


def session(number):
    return (number + 1).to_bytes(16, "big")


class EndingCase(TokenCase):
    def ended(self):
        """Return the last words to each client that was disconnected."""
        errors = {
            client: requests.decode_error(body)
            for client, request_id, _, body in self.nodes.answers
            if not request_id
        }
        self.assertLessEqual({code for code, _, _ in errors.values()}, {ErrorCode.UNAUTHENTICATED})
        return {client: text for client, (_, _, text) in errors.items()}

    def enqueue_after_the_reply(self):
        """Send a message as soon as root has a reply, and check that nobody takes it."""
        self.nodes.run_until(lambda: self.answers_to(ROOT))
        self.send(ROOT, ENQUEUE)
        self.nodes.run_until(
            lambda: self.leader.replica.gateway.is_idle and not self.leader.replica.access.ending
        )
        self.assertEqual(self.machine.waits(), [])
        self.assertEqual(self.machine.executor.queues.by_name[b"q"].ready(), 1)


class CheckTokenTest(EndingCase):
    def verdict(self, node, name, token_id, unix_ms=0):
        return node.replica.access.check_token(name, token_id, unix_ms)

    def test_a_node_that_is_behind_sends_the_client_on(self):
        self.begin(3)
        late = self.followers[0]
        self.nodes.cut.add((self.leader.begin.address, late.begin.address))
        self.create("shop", Role.READ, b"shop.")
        token_id = self.ids["shop"]
        self.assertEqual(self.verdict(late, "shop", token_id)[0], ErrorCode.NOT_LEADER)
        self.nodes.cut.clear()
        self.nodes.run_until(self.nodes.settled)
        self.assertEqual(self.verdict(late, "shop", token_id), Grant(Role.READ, 0, b"shop."))
        newer = token_id + (1 << 32)
        self.assertEqual(self.verdict(late, "shop", newer)[0], ErrorCode.NOT_LEADER)
        for node, name, other_id, word in (
            (late, "shop", token_id + 1, "revoked"),
            (late, "other", token_id, "revoked"),
            (self.leader, "shop", newer, "unknown"),
        ):
            code, text = self.verdict(node, name, other_id)
            self.assertEqual(code, ErrorCode.UNAUTHENTICATED)
            self.assertRegex(text, f"{name} .*{word}.*token create")
        late.restart()
        self.assertEqual(self.verdict(late, "shop", token_id)[0], ErrorCode.NOT_LEADER)

    def test_tokens_expire_one_after_the_other(self):
        self.begin()
        for name, expires_ms in (("late", 2_000), ("shop", 1_000), ("lasting", 0)):
            self.create(name, expires_ms=expires_ms)
        self.send("shop", WAIT, session=session(0))
        self.nodes.run_until(self.machine.waits)
        for unix_ms, ended in ((999, []), (1_000, ["shop"]), (1_999, []), (1 << 62, ["late"])):
            self.nodes.answers = []
            self.leader.replica.access.expire(unix_ms)
            self.nodes.step()
            self.assertEqual(list(self.ended()), ended)
            self.assertTrue(all("has expired" in text for text in self.ended().values()))
        self.assertEqual(self.machine.waits(), [])
        self.assertIsInstance(self.verdict(self.leader, "shop", self.ids["shop"], 999), Grant)
        self.assertIn("has expired", self.verdict(self.leader, "shop", self.ids["shop"], 1_000)[1])

    def test_a_follower_leaves_the_verdict_on_expiry_to_the_leader(self):
        self.begin(3)
        self.create("shop", expires_ms=1_000)
        self.nodes.run_until(self.nodes.settled)
        follower, token_id = self.followers[0], self.ids["shop"]
        self.assertEqual(
            [self.verdict(node, "shop", token_id, 1_000)[0] for node in (follower, self.leader)],
            [ErrorCode.NOT_LEADER, ErrorCode.UNAUTHENTICATED],
        )
        self.answer(
            self.connect("watcher", "shop", follower),
            Kind.WATCH,
            encode_watch(True, WatchWhat.PREFIX, 0, b""),
            follower,
        )
        self.nodes.answers = []
        follower.replica.access.expire(1_000)
        follower.replica.client_frame(
            "watcher", 5, Kind.READ, requests.encode_read(True, commands.encode_size(b"q"))
        )
        self.nodes.step()
        self.assertEqual(
            [(kind, requests.decode_error(body)[0]) for kind, body in self.answers_to("watcher")],
            [(Kind.ERROR, ErrorCode.NOT_LEADER)] * 2,
        )
        self.assertEqual(follower.replica.watches.count, 0)


class RevokingTest(EndingCase):
    def test_each_node_ends_the_connections_in_the_turn_that_executes_it(self):
        self.begin(3)
        self.create("other")
        self.create("shop")
        self.nodes.run_until(self.nodes.settled)
        follower = self.followers[0]
        self.answer(
            self.connect("watcher", "shop", follower),
            Kind.WATCH,
            encode_watch(True, WatchWhat.PREFIX, 0, b""),
            follower,
        )
        self.send("shop", WAIT, session=session(0))
        self.nodes.run_until(self.machine.waits)
        self.send(ROOT, REVOKE)
        self.nodes.run_until(lambda: self.machine.executor.tokens.removals)
        self.assertIn("shop was revoked", self.ended()["shop"])
        self.enqueue_after_the_reply()
        self.nodes.run_until(lambda: follower.state.machine.executor.tokens.removals)
        self.assertEqual(set(self.ended()), {"shop", "watcher"})
        self.assertEqual(follower.replica.watches.count, 0)
        self.ok("other", ENQUEUE)

    def test_an_admin_that_revokes_itself_gets_its_reply(self):
        config = Config()
        config.gateway.answers_turn_max = 2  # so its reply leaves in a later turn
        self.begin(config=config)
        self.create("shop", Role.ADMIN)
        for _ in range(5):
            self.send(ROOT, ENQUEUE)
        self.ok("shop", REVOKE)
        self.assertEqual([kind for kind, _ in self.answers_to("shop")], [Kind.REPLY, Kind.ERROR])

    def test_thousands_of_waits_and_connections(self):
        self.begin()
        self.create("shop")
        clients = [self.connect(f"client {number}", "shop") for number in range(1_000)]
        for number, client in enumerate(clients + ["shop"] * 1_500):
            self.send(client, WAIT, session=session(number))
        self.answer(clients[-1], Kind.WATCH, encode_watch(True, WatchWhat.PREFIX, 0, b""))
        self.nodes.run_until(lambda: len(self.machine.waits()) == 2_500)
        # The gateway now has other work for many turns, and lets clients go first meanwhile.
        self.leader.replica.gateway._do(iter([None] * 10_000))
        self.ok(ROOT, REVOKE)
        self.assertEqual(len(self.ended()), CLOSED_A_TURN)
        self.assertEqual(self.leader.replica.watches.count, 0)
        self.send(clients[-1], ENQUEUE)
        self.enqueue_after_the_reply()
        self.assertEqual(len(self.ended()), 1_001)

    def test_a_turn_is_due_until_all_connections_are_closed(self):
        self.begin()
        self.create("shop", expires_ms=1)
        for number in range(3 * CLOSED_A_TURN):
            self.connect(number, "shop")
        self.leader.replica.access.expire(1)
        for _ in range(4):
            self.assertLessEqual(self.leader.state.due_ms, self.leader.state.now_ms)
            self.nodes.turn(self.leader)
        self.assertEqual(len(self.ended()), 3 * CLOSED_A_TURN + 1)

    def test_a_request_that_waits_for_a_quorum_is_dropped(self):
        self.begin(3)
        self.create("shop", expires_ms=1)
        self.leader.replica.client_frame(
            "shop", 5, Kind.REQUEST, requests.encode_request(session(1), 1, 1, [ENQUEUE])
        )
        self.leader.replica.access.expire(1)
        self.nodes.run_until(lambda: not self.leader.replica.reads.waiting)
        self.assertFalse(self.leader.replica.gateway.refusals)  # the gateway never saw it again

    def test_waits_that_are_admitted_and_have_not_begun(self):
        for stage in ("admitted", "proposed", "put off"):
            with self.subTest(stage):
                config = Config()
                config.gateway.costly_work = 1_000
                self.begin(3, config)
                self.create("shop")
                self.nodes.answers = []
                self.send(ROOT, REVOKE)
                self.nodes.step()
                if stage == "put off":
                    self.leader.replica.gateway.costly.index = 1 << 60  # none is released
                    self.leader.replica.gateway.costly._from_ms = HOUR_MS
                    self.send("shop", MUCH)
                if stage == "admitted":
                    self.leader.disk_slow = True
                    self.send("shop", queuecommands.encode_purge(b"q", 1))
                    self.nodes.turn(self.leader)
                self.send("shop", WAIT, session=session(0))
                self.nodes.run_until(lambda: self.answers_to(ROOT))
                self.leader.disk_slow = False
                self.enqueue_after_the_reply()

    def test_by_a_snapshot_that_has_another_token_of_the_name(self):
        self.begin(3, small())
        self.create("other")
        self.create("shop")
        self.nodes.run_until(self.nodes.settled)
        late = self.followers[0]
        self.connect("revoked", "shop", late)
        self.connect("kept", "other", late)
        self.ok(ROOT, ENQUEUE)
        self.nodes.run_until(self.nodes.settled)
        self.nodes.cut.add((self.leader.begin.address, late.begin.address))
        self.ok(ROOT, REVOKE)
        self.create("shop")
        while self.leader.state.raft.log.base_index <= late.state.raft.log.last_index + 5:
            self.ok(ROOT, kvcommands.encode_kv_put(b"k", bytes(200)))
        machine, self.nodes.answers = late.state.machine, []
        self.nodes.cut.clear()
        self.nodes.run_until(lambda: late.state.machine is not machine)
        self.assertEqual(list(self.ended()), ["revoked"])

    def test_a_closed_connection_leaves_nothing_behind(self):
        self.begin()
        self.create("shop", expires_ms=1_000)
        access = self.leader.replica.access
        for client in ("shop", ROOT, "never admitted"):
            access.forget(client)
        access.expire(1_000)
        self.assertFalse(access.roots or access.rights or access.ending or access._tokens)


class LentMachineTest(EndingCase):
    def setUp(self):
        config = Config()
        config.gateway.apply_work_max = 2_000
        self.begin(config=config)
        self.create("shop", prefix=b"q")
        self.background = self.leader.state.background = Later()
        self.nodes.answers = []

    def lend(self, *others):
        self.send(ROOT, MUCH)
        for command in others:
            self.send(ROOT, command)
        self.nodes.run_until(lambda: self.machine.is_lent)

    def give_back(self):
        self.background.do()
        self.nodes.run_until(lambda: not self.leader.replica.gateway.held and self.nodes.settled())

    def test_held_requests_are_checked_later(self):
        self.lend()
        self.send("shop", ENQUEUE, commands.encode_enqueue(b"foreign", [b"m"]))
        self.give_back()
        self.assertEqual(list(self.machine.executor.queues.by_name), [b"q"])

    def test_held_requests_of_a_revoked_token_are_not_executed(self):
        self.lend(REVOKE)
        self.send("shop", ENQUEUE)
        self.give_back()
        self.assertEqual(list(self.ended()), ["shop"])
        self.assertEqual(self.size(b"q"), 0)

    def test_held_requests_of_a_closed_connection_are_not_executed(self):
        self.lend()
        self.send("shop", ENQUEUE)
        self.leader.replica.access.forget("shop")
        self.give_back()
        self.assertEqual(self.size(b"q"), 0)

    def test_a_turn_checks_a_bounded_number_of_held_bytes(self):
        self.lend()
        for _ in range(5):
            self.send("shop", commands.encode_enqueue(b"q", [bytes(1 << 20)]))
        self.background.do()
        self.nodes.run_until(lambda: len(self.leader.replica.gateway.held["shop"]) < 5)
        self.assertEqual(len(self.leader.replica.gateway.held["shop"]), 3)
