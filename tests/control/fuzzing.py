"""Seeded RPC requests: plausible ones, and mutations of those that the server accepted.

No value here is a network address, so the server has nothing to call.
"""

USUAL = {
    "org": ["", "local"],
    "organization": ["", "local"],
    "project": ["default"],
    "domain": ["development"],
    "version": ["v1", "v2"],
    "task_name": ["env.main"],
    "task_version": ["v1"],
    "parent_action_name": ["a0"],
    "ProjectIdentifier.name": ["default"],
    "RunIdentifier.name": ["run", "done", "tracked"],
    "ActionIdentifier.name": ["a0", "child", "question"],
    "TaskIdentifier.name": ["env.main"],
    "TaskName.name": ["env.main"],
    "name": ["thing"],
    "id": ["other"],
    "field": ["name", "phase", "created_at", "task_name", "run_name", "state", "version", "active", "labels.a"],
    "key": ["name", "created_at", "n"],
}
TEXTS = [
    *(
        "",
        " ",
        "a",
        "a\0b",
        "ü\n",
        "😀",
        "../..",
        "/",
        "a//b",
        "%",
        "%zz",
        "'\";--",
        "{{",
        "{{.x}}",
        "<b>",
        "[",
        "x" * 300,
    ),
    *("0", "1", "-1", "²", "9" * 40, "9" * 5000, "1e999", "nan", "1Gi", "true", "{}", "[]", "e30=", "W10=", "x://["),
    *("* * * * *", "0 0 31 2 *", "@every 0s", "Europe/Oslo", "2026-01-01T00:00:00Z", "0001-01-01T00:00:00+23:00"),
]


def value(field, rng, odd):
    if field.enum_type:
        return rng.choice([each.number for each in field.enum_type.values] + ([-1, 999] if odd else []))
    if field.type == field.TYPE_BYTES:
        return rng.randbytes(rng.choice([0, 1, 16, 40]) if odd else 16)
    if field.type == field.TYPE_STRING:
        usual = USUAL.get(f"{field.containing_type.name}.{field.name}") or USUAL.get(field.name)
        if not odd:
            return rng.choice(usual or ["", "1", "thing"])
        return rng.choice(TEXTS) if rng.random() < 0.8 else f"n{rng.randrange(10**6)}"
    if field.type == field.TYPE_BOOL:
        return rng.random() < 0.5
    if field.type in (field.TYPE_DOUBLE, field.TYPE_FLOAT):
        return rng.choice([0.0, -1.5, 1e30, float("inf"), float("nan")])
    extremes = {
        field.CPPTYPE_UINT32: [2**32 - 1],
        field.CPPTYPE_UINT64: [2**32, 2**64 - 1],
        field.CPPTYPE_INT32: [-1, 2**31 - 1, -(2**31)],
        field.CPPTYPE_INT64: [-1, 3 * 10**11, 2**63 - 1, -(2**63)],
    }
    return rng.choice([0, 1, 2, *(extremes[field.cpp_type] if odd else [])])


def _is_map(field):
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def set_field(message, field, rng, odds, depth):
    """`odds` is the probability of an odd value in each scalar."""
    held = getattr(message, field.name)
    if _is_map(field):
        key, item = field.message_type.fields
        key = value(key, rng, rng.random() < odds)
        if item.message_type:
            fill(held[key], rng, odds, depth - 1)
        else:
            held[key] = value(item, rng, rng.random() < odds)
    elif field.message_type:
        fill(held.add() if field.is_repeated else held, rng, odds, depth - 1)
    elif field.is_repeated:
        held.append(value(field, rng, rng.random() < odds))
    else:
        setattr(message, field.name, value(field, rng, rng.random() < odds))


def fill(message, rng, odds=0.0, depth=3):
    message.SetInParent()
    identifies = message.DESCRIPTOR.name.endswith(("Identifier", "Name"))
    for field in message.DESCRIPTOR.fields:
        if identifies or ((depth > 0 or not field.message_type) and rng.random() < 0.55):
            set_field(message, field, rng, odds, depth)
    return message


def parts(message):
    yield message
    for field, held in message.ListFields():
        if field.message_type and not _is_map(field):
            for each in held if field.is_repeated else [held]:
                yield from parts(each)


def mutated(original, rng):
    message = type(original).FromString(original.SerializeToString())
    for _ in range(rng.randint(1, 2)):
        places = [(part, field) for part in parts(message) for field in part.DESCRIPTOR.fields]
        if places:
            part, field = rng.choice(places)
            if rng.random() < 0.1:
                part.ClearField(field.name)
            else:
                set_field(part, field, rng, 0.3 if field.message_type else 1, 2)
    return message
