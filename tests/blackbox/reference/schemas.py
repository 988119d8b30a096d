"""JSON Schemas of the types that the admin interface serializes, read from their declarations as rustfmt lays them out.

http_api.py validates real responses against the result, so a declaration that is misread fails the test.
"""
import re
from pathlib import Path

SOURCES = Path(__file__).resolve().parents[3] / "src"
PREFERRED = (SOURCES / "admin", SOURCES / "model/status")
REFERENCE = "#/components/schemas/"
# Doc comment and attributes, kind, name, body.
ITEM = re.compile(r"^((?:(?:///|#\[).*\n)+)(?:pub\S* )?(struct|enum) (\w+)(?:<.*>)? \{\n((?:.*\n)*?)\}", re.MULTILINE)
ALIAS = re.compile(r"^pub type (\w+) = (.*);", re.MULTILINE)
# Doc comment and attributes, name, type.
MEMBER = re.compile(r"((?:    (?:///|#\[).*\n)*)    (?:pub\S* )?(?:r#)?(\w+)(?:: (.*))?,\n")
PLAIN = {r"[ui](8|16|32|64|size)": "integer", r"f32|f64": "number", "bool": "boolean", r"String|(&'\w+ )?str": "string"}


def description(head):
    text = " ".join(re.findall(r"/// ?(.*)", head)).replace("`None`", "`null`")
    return re.sub(r"\[([^]]+)\](\([^)]*\))?", r"\1", text)


def described(head, schema):
    return {"description": description(head), **schema} if description(head) else schema


def renamed(attributes: str) -> str:
    """The name that serde gives a field or a variant in place of its own, if any."""
    return "".join(re.findall(r'rename = "(\w+)"', attributes))


def split(types):
    """`A, B<C, D>` as `A` and `B<C, D>`."""
    parts, depth = [""], 0
    for letter in types:
        depth += (letter in "<([") - (letter in ">)]")
        if letter == "," and depth == 0:
            parts.append("")
        else:
            parts[-1] += letter
    return [part.strip() for part in parts]


class Types:
    """The serializable types of all crates. Those of the status and of the admin crate win over others of the same name."""

    def __init__(self):
        self.items, self.aliases = {}, {}
        for file in sorted(SOURCES.rglob("*.rs"), key=lambda file: (any(map(file.is_relative_to, PREFERRED)), file)):
            text = file.read_text()
            self.aliases.update(ALIAS.findall(text))
            if "Serialize" in text:
                found = ITEM.findall(text)
                self.items.update({name: (head, kind, body) for head, kind, name, body in found if "Serialize" in head})

    def schema(self, name):
        head, kind, body = self.items[name]
        if kind == "enum":
            names = [renamed(about) or re.sub(r"(?<=.)([A-Z])", r"_\1", variant).lower() for about, variant, _ in MEMBER.findall(body)]
            return described(head, {"type": "string", "enum": names})
        properties, required = {}, []
        for about, field, rust in MEMBER.findall(body):
            if "serde(skip)" in about:
                continue
            if "serde(flatten)" in about:
                inner = self.schema(rust)
                properties.update(inner["properties"])
                required += inner["required"]
                continue
            field = renamed(about) or field
            properties[field] = described(about, self.of(rust))
            required += [field] * ("skip_serializing_if" not in about)
        return described(head, {"type": "object", "required": required, "properties": properties})

    def of(self, rust):
        for pattern, kind in PLAIN.items():
            if re.fullmatch(pattern, rust):
                return {"type": kind}
        if rust == "Value":
            return {}
        if array := re.fullmatch(r"\[(.*?)(; \w+)?\]", rust):
            return {"type": "array", "items": self.of(array[1])}
        if rust.startswith("("):
            return {"type": "array", "prefixItems": [self.of(part) for part in split(rust[1:-1])]}
        name, _, arguments = rust.removesuffix(">").partition("<")
        if not arguments:
            name = name.rpartition("::")[2]
            return {"$ref": REFERENCE + name} if name in self.items else self.of(self.aliases[name])
        inner = self.of(split(arguments)[-1])
        if name == "Option" and inner:
            return {**inner, "type": [inner["type"], "null"]} if "type" in inner else {"anyOf": [inner, {"type": "null"}]}
        if name.endswith("Map"):
            return {"type": "object", "additionalProperties": inner}
        return inner if name in ("Box", "Arc", "Option") else {"type": "array", "items": inner}


def referenced(text, written):
    """The schemas that `text` refers to, directly or not, except those that are `written` there."""
    types, found = Types(), {}
    while missing := set(re.findall(REFERENCE + r"(\w+)", text + str(found))) - set(written) - set(found):
        found.update({name: types.schema(name) for name in missing})
    return dict(sorted(found.items()))
