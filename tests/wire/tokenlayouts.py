"""The program's readers and writers for the layouts of authentication and tokens."""

from raftnet.machine.snapshot.sections import SectionNumber
from raftnet.wire import auth, pages, tokens
from tests.wire.document import DOCUMENT, fill
from tests.wire.layoutkinds import of_command, of_tuple
from tests.wire.statelayouts import of_item

_SHOP = (b"shop", "shop")  # in the bytes, and decoded
ROW, ROW_VALUES = fill(DOCUMENT.layouts()["Listed token"], {"name": _SHOP, "role": 2})

TOKEN_LAYOUTS = {
    ("AUTH",): of_tuple(lambda data: (auth.decode_auth(data),), auth.encode_auth, "token"),
    ("AUTH_REPLY",): of_tuple(
        auth.decode_auth_reply,
        lambda *grant: auth.encode_auth_reply(auth.Grant(*grant)),
        "role expires_ms prefix",
        role=2,
    ),
    ("TOKEN_PUT",): of_command(
        tokens.decode_token_put,
        tokens.encode_token_put,
        "name role prefix expires_ms random",
        name=_SHOP,
    ),
    ("TOKEN_PUT result",): of_tuple(
        lambda data: (tokens.decode_token_put_result(data),), tokens.encode_token_put_result, "id"
    ),
    ("TOKEN_DELETE",): of_command(
        tokens.decode_token_delete, tokens.encode_token_delete, "name", name=_SHOP
    ),
    ("TOKENS",): of_command(tokens.decode_tokens, tokens.encode_tokens, "after limit", after=_SHOP),
    ("TOKENS result",): of_tuple(
        tokens.decode_tokens_result,
        lambda more, rows: pages.encode_page(more, list(map(tokens.encode_row, rows))),
        "more tokens",
        ("count",),
        count=1,
        tokens=(ROW, [tokens.TokenRow(**ROW_VALUES)]),
    ),
    ("Listed token",): of_tuple(
        lambda data: tokens.take_row(data, 0)[0],
        lambda *row: tokens.encode_row(tokens.TokenRow(*row)),
        "name id role prefix expires_ms",
        name=_SHOP,
        role=2,
    ),
    ("Tokens in the state",): of_item(
        SectionNumber.TOKENS, "serial", lambda machine: (machine.executor.tokens.serial,)
    ),
}
