"""The expression language. Results are those of Redis Stack 7.4, except where a test says otherwise."""

import random

import pytest

from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.expressions import NESTING_MAX, TOKENS_MAX, compile_expression
from hashslot.node.search.functions import FUNCTIONS
from hashslot.node.search.values import to_text
from tests.support.seeds import FUZZ_SEED

ROW = {b"n": 7.5, b"s": b"Hello World", b"t": b"a,b", b"g": b"13.3,38.1", b"x": b"12"}

RECORDED = {
    "1+2*3": "7", "-2^2": "4", "7%4*2": "6", "8/2/2": "2", "8 - 2 - 2": "4", "1/0": "nan", "7.5%2": "1", "-7%3": "-1",
    "7%0": "nan", "1.5e-2": "0.015", "-inf": "-inf", "1/3": "0.333333333333", "1e17": "100000000000000000", "1e20": "1e+20",
    "@x+1": "13", "exists(@m)": "0", "exists(@n)": "1", "!exists(@m)": "1", "NULL": None, "NULL==NULL": "1", "NULL<1": "1",
    "3>2>1": "0", "!1==2": "1", "!0+1": "0", "!0&&0": "0", "0&&0||1": "1", '0||"a"': "1", '!""': "1", '!"0"': "0",
    '"10"<"9"': "1", '"10"<9': "0", '"a"!=1': "1", "@x==12": "1", "'a\\'b'": "a'b", '"a\\nb"': "a\\nb",
    "UPPER(@s)": "HELLO WORLD", "lower(1)": None, "substr(@s,1,3)": "ell", "substr(@s,-3,-1)": "rl", "substr(@s,20,1)": "",
    'format("%s-%s%%",@n,NULL)': "7.5-(null)%", 'split("a, b ,,c")': [b'a', b'b', b'c'],
    'split("xa-yb","-","xy")': [b'a', b'b'], 'startswith(@s,"hel")': "0", 'contains("aaa","aa")': "2",
    'contains("abc","")': "4", "strlen(@s)": "11", 'to_number("1.5")': "1.5", "to_str(NULL)": "", "log(0)": "-inf",
    'log("a")': "nan", "log2(8)": "3", "exp(1000)": "inf", "floor(-1.2)": "-2", "ceil(-0.5)": "0", "0^-1": "inf",
    "10^400": "inf", "split(@t)==split(@t)": "1", 'split(@t)=="a"': "0", "timefmt(1517417144)": "2018-01-31T16:45:44Z",
    'timefmt(1517417144,"%Y %b %e %s")': "2018 Jan 31 1517417144", "timefmt(1e30)": None,
    'parsetime("2018-01-31T16:45:44Z","%FT%TZ")': "1517417144", 'parsetime("x","%Y")': None,
    "day(1517417144)": "1517356800", "hour(1517417144)": "1517414400", "minute(1517417144)": "1517417100",
    "month(1517417144)": "1514764800", "year(1517417144)": "2018", "dayofweek(1517417144)": "3",
    "dayofmonth(1517417144)": "31", "dayofyear(1517417144)": "30", "monthofyear(1517417144)": "0", "day(-5)": None,
    'geodistance(@g,"15,37.5")': "163629.76", "geodistance(@g,15,37.5)": "163629.76",
    "geodistance(15,37.5,@g)": "163629.76", "geodistance(13.3,38.1,15,37.5)": "163629.76",
}  # fmt: skip


def evaluate(text):
    value = compile_expression(text.encode()).evaluate(ROW)
    return value if value is None or isinstance(value, list) else to_text(value).decode()


def test_results_equal_those_of_redis():
    assert {text: evaluate(text) for text in RECORDED} == RECORDED


def test_precedence_is_that_of_mathematics_and_needs_no_spaces():
    assert [evaluate(text) for text in ("2*3^2", "2^3^2", "1||0&&0", "@n-1", "-@n")] == ["18", "512", "1", "6.5", "-7.5"]


def test_operand_is_evaluated_only_for_the_rows_that_need_it():
    columns = {b"a": [1.0, None, 3.0, None]}
    for text, expected in (
        (b"exists(@a) && @a > 1", [0, 0, 1, 0]),
        (b"!exists(@a) || @a > 1", [0, 1, 1, 1]),
        (b"case(exists(@a), case(@a > 1, @a * 2, @a), 9)", [1, 9, 6, 9]),
    ):
        assert compile_expression(text).evaluate_columns(columns, {b"a"}, range(4)) == expected
        assert compile_expression(text).evaluate_columns(columns, {b"a"}, range(1, 3)) == expected[1:3]


def test_names_are_the_properties_in_order_of_first_use():
    assert compile_expression(rb"@b + exists(@a\-z) * @b").names == (b"b", b"a-z")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("@m+1", "m: has no value, consider using EXISTS if applicable"),
        ("@s+1", "Could not convert value to a number"),
        ('"a"<1', "Error converting string 'a' to number"),
        ("1 2", "Syntax error at offset 2 near '2'"),
        ("", "Syntax error at offset 0 near ''"),
        ("foo", "Unknown symbol 'foo'"),
        ("foo(1)", "Unknown function name 'foo'"),
        ("upper(1,2)", "Invalid arguments for function 'upper'"),
        ('format("%s")', "Not enough arguments for format"),
        ('geodistance("a","b")', "Invalid geo string"),
        ("(" * NESTING_MAX + "1" + ")" * NESTING_MAX, "levels of nesting"),
        ("1+" * TOKENS_MAX + "1", "tokens"),
    ],
    ids=lambda text: text[:20],
)
def test_invalid_expression_is_an_error(text, error):
    with pytest.raises(CommandError) as caught:
        evaluate(text)
    assert error in caught.value.text


def test_long_chain_is_not_nesting():
    assert evaluate("+".join(["1"] * 1000)) == "1000"


LEAVES = [
    *b"0 1 -1 0.5 1e308 1e999 -1e999 (0/0) 253402300800 -62135596800 NULL @n @s @g @m".split(),
    *b"'' '%' '%s%Z%\xff' '%Y%Y' '1,2' '\0'".split(),
    b"split(@t)",
]


def generate(rng, depth):
    if not depth or rng.random() < 0.3:
        return rng.choice(LEAVES)
    if rng.random() < 0.4:
        return generate(rng, depth - 1) + rng.choice(b"+ - * / % ^ == < >= && ||".split()) + generate(rng, depth - 1)
    name = rng.choice([*FUNCTIONS, b"case", b"exists", b"!"])
    low, high = FUNCTIONS[name][1:] if name in FUNCTIONS else (1, 3)
    return b"%b(%b)" % (name, b",".join(generate(rng, depth - 1) for _ in range(rng.randint(low, min(high, 4)))))


def test_random_expression_gives_a_value_or_an_error_reply():
    rng = random.Random(FUZZ_SEED)
    for _ in range(5000):
        text = generate(rng, rng.randint(1, 3))
        if rng.random() < 0.2:
            position = rng.randrange(len(text))
            text = text[:position] + rng.randbytes(rng.randrange(2)) + text[position + rng.randrange(3) :]
        try:
            value = compile_expression(text).evaluate(ROW)
        except CommandError:
            continue
        assert value is None or type(value) in (float, bytes, list), text
