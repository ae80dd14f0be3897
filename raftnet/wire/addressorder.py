"""The order in which people expect to see addresses."""

import re


def address_order(address: str) -> list[str | int]:
    """Return a sort key that compares numbers by value, so 10.0.0.9 comes before 10.0.0.10."""
    key: list[str | int] = []
    for index, part in enumerate(re.split(r"([0-9]+)", address)):
        is_number = index % 2 == 1  # the split alternates between text and digits
        if is_number:
            key.append(int(part))
        else:
            key.append(part)
    return key
