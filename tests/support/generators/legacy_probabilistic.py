# ruff: noqa: E501
"""Probabilistic values in the legacy layout, which predates RedisBloom compatibility, with their expected replies."""

from base64 import b85decode

LEGACY_PAYLOADS: dict[str, tuple[bytes, list[str]]] = {
    "MBbloom--": (
        b85decode(
            "2Z1ma<)Vqc`TzyPJwROsNK-;aF#-U90Kf+T6o3xk00#+s6s||%dUQVk0U#70000Oe0{|!>13&-(9zX;j0DvO_WIw<}00|%y1t8#+h4"
            "&Jqz(tBokt2!^!Rk#$Q^=uKX9>7N(Nk>{gJK0hKudr?z+&4)S0F}c_hvvqBpU)_yj&w}8$rwhT#Nx(8Bqs`*l+(8ZasJ<@MH<ALK!z"
            "h(iH)xNjKU=ft-X0hX4iu3N%4Nu}?(P"
        ),
        [
            "True",
            "[True, False]",
            "50",
            ("{'Capacity': 60, 'Size': 256, 'Number of filters': 2, 'Number of items inserted': 50, 'Expansion rate': 2}"),
            (
                "[1, b'HSBF1\\x02\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x02\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x14\\x00\\x00\\x00\\x00\\x00\\x0"
                "0\\x00\\x14\\x00\\x00\\x00\\x00\\x00\\x00\\x00{\\x14\\xaeG\\xe1zt?\\x00\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x08\\x00\\x00\\x00"
                "(\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x1e\\x00\\x00\\x00\\x00\\x00\\x00\\x00{\\x14\\xaeG\\xe1zd?\\x00\\x02\\x00\\x00\\x00\\x00"
                "\\x00\\x00\\t\\x00\\x00\\x00']"
            ),
            "[33, b'\\xe0\\x95\\x85\\xf7\\x12\\xa4\\xc0E\\x8aL\\x91#\\x8a\\x0f\\xc1\\xeaMFS\\xc8\\xa1Vg\\t\\xb8C\\xd1Sm\\x14\\x83b']",
        ],
    ),
    "MBbloomCF": (
        b85decode(
            "2Z1ma<)Vp#761jqDL_LDNK->bF#-S-00001AOip~AOk=EKnp+s00bZe01zMpKmgzk2LS*81rVd&h)29PWNKtutQ)-mO&<jiJ`d&{NB"
            "{a^k|WaqY_ppi1rVJb!&K<|o9w<H&x`QV{YeE7n^yn;001xm000000000000sbJv_oDvgMUN"
        ),
        [
            "True",
            "[True, False]",
            "1",
            (
                "{'Size': 120, 'Number of buckets': 8, 'Number of filters': 4, 'Number of items inserted': 49, 'Number "
                "of items deleted': 1, 'Bucket size': 2, 'Expansion rate': 1, 'Max iterations': 20}"
            ),
            "[17, b'\\xa3\\xde\\x88G\\xbc7djdZ\\xac\\x1b\\xbd\\x00M\\x1f']",
        ],
    ),
    "CMSk-TYPE": (
        b85decode("2Z0F0r1>@v5&!}e0s{ho009wo1;Z*p@Bsh-;1K`-1>g}H;0OQ$a1jCE2ovBB0N?{F;1^@y11sP!0N?>*0RR911^}bzn<{ghD(?"),
        [
            "[5, 70000, 0]",
            "{'width': 20, 'depth': 3, 'count': 70005}",
        ],
    ),
    "TopK-TYPE": (
        b85decode(
            "2Z2tCO8GVq5&!}N0tx~H1kKFM%*@Q}KLUX>*Ow!HHYR}u!$3$tcmV(a-~|8!xD}m9z!3}g^~I}GH!RWkqs<*a3qTtKlXHiEz#l*WKp"
            "Q{@Kmb51Km$MvKmb59KnDYhvc&K}2S7VOLm&$P00qM;KzIQF0N@1x00Q6w4nPaw3j^Q-0005t0t~<_zyQD-Ko>v&KnFkrAOHXW0s{p"
            "BVFCgL0b&9I1p#9M0ssa8kV<TW*|rVf"
        ),
        [
            "[True, False]",
            "[2, 2]",
            "[b'a', b'b', b'c']",
            "[b'a', 2, b'b', 2, b'c', 2]",
            "{'k': 3, 'width': 10, 'depth': 3, 'decay': 0.9}",
        ],
    ),
    "TDIS-TYPE": (
        b85decode(
            "2Z2m768Sa{5&!}P0s;g80000000004000000Kiy40s{rZ6c_;j06+i%7(hS;0sw$PfCmD=P(TI45*Psu0Du4hEr13A023esAOHXW0v"
            "83tKw?0+0RR9X00KZ$Kp+JI004lX2LQmJ2LS+7fENHjpa%eepa%fJpa%f}RiGcB2LOPe2LQmJ2LS+9pdX+I0Dzze0KlLJ0RUH^AD{;"
            "SfS?Bez@P^K09c?Opa%eepa%lLSU?5C4?ws90RVsi00Dpo;GPEo000060RJ3%cp_QT?E"
        ),
        [
            "0.0",
            "99.0",
            "[0.0, 29.500000000000004, 99.0]",
            "[0.0, 0.30500000000000005, 1.0]",
            "[5, 50]",
            "[94, 49]",
            "[0.0, 69.5]",
            "[99.0, 28.5, -inf]",
            "47.27142857142857",
            (
                "{'Compression': 5, 'Capacity': 40, 'Merged nodes': 3, 'Unmerged nodes': 23, 'Merged weight': 77, 'Unme"
                "rged weight': 23, 'Observations': 100, 'Total compressions': 2, 'Memory usage': 752}"
            ),
        ],
    ),
}
"""By type: a DUMP payload, and the replies to the queries in `test_probabilistic`."""
