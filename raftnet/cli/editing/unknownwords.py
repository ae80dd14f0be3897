"""The error for a word that is not a command or subcommand, with the command that was meant.

For a word that another system uses, such as `publish`, the error suggests raftnet's command for it.
OTHER_WORDS lists these words. For a typo, it suggests the correct spelling. Any other word gets no
guess. `at_prompt` is true in the interactive mode, where commands need no program name.
"""

from collections.abc import Collection

from raftnet.cli.nextcommand import PROGRAM
from raftnet.input.quoting import shown
from raftnet.input.suggestions import likely_names, plain_word, suggestion

# By parent command: each command, and the words that users of Celery, RQ, RabbitMQ, SQS, etcd,
# Redis and NATS type for it, as `plain_word` returns them. A word may lead to several commands.
OTHER_WORDS = {
    "": {
        "cluster": "start run up dev init serve server broker",
        "cluster restart": "restart",
        "node": "start serve server broker daemon join",
        "node --restore": "restore",
        "web": "serve dashboard flower ui gui admin monitor http api metrics",
        "work": "run worker workers consumer consume task",
        "enqueue": "publish pub push produce call lpush rpush xadd sendmessage",
        "enqueue --keep": "submit",
        "dequeue": "pop receive recv consume listen pull fetch next read unqueue lpop rpop blpop "
        "brpop xread receivemessage",
        "peek": "browse lrange",
        "ack": "acknowledge done complete xack deletemessage",
        "inspect": "job jobs task message messages show",
        "inspect --find": "find search grep",
        "inspect --state dead": "dlq dead deadletter deadletters failed failures errors",
        "inspect --state scheduled": "scheduled",
        "redrive": "retry requeue replay dlq dead deadletter deadletters",
        "promote": "retry",
        "nack": "requeue nak release unack",
        "extend": "touch renew changemessagevisibility",
        "cancel": "rm revoke",
        "queues": "ls list queue listqueues",
        "size": "count len length llen xlen",
        "describe": "info show getqueueattributes",
        "configure": "config settings limit create declare createqueue setqueueattributes",
        "configure --rate": "rate ratelimit",
        "leases": "workers consumers active inflight listconsumers",
        "purge": "clear empty flush purgequeue",
        "delete": "rm drop deletequeue",
        "pause": "suspend",
        "unpause": "resume continue",
        "result": "job",
        "send": "signal event sendevent",
        "subscribe": "bind sub",
        "unsubscribe": "unbind unsub",
        "subscriptions": "topic topics bindings exchanges listbindings",
        "schedule": "cron crontab beat periodic repeat scheduler reschedule",
        "kv": "key",
        "kv get": "get read",
        "kv put": "put set",
        "kv delete": "del rm",
        "kv list": "keys scan",
        "kv cas": "cas",
        "execute": "txn transaction multi",
        "why": "health healthcheck check doctor diagnose alarm",
        "status": "ping state nodes leader endpoint clusterstatus",
        "stats": "info metrics top",
        "transfer": "moveleader",
        "backup": "dump save bgsave",
        "snapshot": "compact compaction",
        "token": "login auth user users role acl adduser",
        "help all": "all commands",
        "help compat": "compat",
        f"{PROGRAM} --version": "version",
    },
    "kv": {
        "get": "read show cat",
        "put": "set add create update write",
        "delete": "del rm remove unset",
        "list": "ls keys scan",
        "cas": "swap",
        "watch key": "watch",
    },
    "token": {
        "create": "add new generate issue",
        "list": "ls",
        "url": "get show",
        "revoke": "delete del rm remove",
    },
    "shards": {
        "add": "create new join",
        "where": "find locate which",
        "move": "mv migrate",
        "rebalance": "balance reshard",
        "remove": "delete del rm drain",
        "shards without a subcommand": "list ls status show",
    },
    "secret": {"new": "create generate gen init add"},
    "zatt": {"import": "load migrate"},
}


def not_a_command(word: str, names: Collection[str], at_prompt: bool) -> str:
    """Return the error for a word that is not among `names`, the valid commands."""
    help_command = f"{PROGRAM} help"
    if at_prompt:
        help_command = "help"
    advice = _guess("", word, names) or f"; `{help_command}` lists the commands"
    return f"{shown(word)} is not a command{advice}"


def not_a_subcommand(parent: str, word: str, names: Collection[str]) -> str:
    """Return the error for a word that is not among `names`, the subcommands of `parent`."""
    advice = _guess(parent, word, names) or f"; choose from {', '.join(names)}"
    return f"{shown(word)} is not a subcommand of {parent}{advice}"


def _guess(parent: str, word: str, names: Collection[str]) -> str:
    """Return "; did you mean X?" if the word comes from another system or is a typo, or else "".

    `parent` is the command whose subcommands are `names`, or "" for the top level.
    """
    equivalents = [
        command
        for command, other_words in OTHER_WORDS.get(parent, {}).items()
        if plain_word(word) in other_words.split()
    ]
    return suggestion(equivalents or likely_names(word, names))
