#!/usr/bin/env python3
"""Draws the failover comparison as an SVG, from the table that `peers --rows accuracy` writes. Needs only Python.

    tests/bench/plot.py < target/tmp/peers.csv > docs/images/failover.svg
"""
import csv
import sys

WIDTH, LEFT, RIGHT, TOP, PANEL, GAP = 720, 250, 20, 52, 84, 16
# As in peers/accuracy.rs: the limit, the requests offered each second, and the seconds of the fault.
LIMIT, OFFERED, FAULT = 100, 600, (5, 10)
TITLES = {
    "quorate": ("Quorate", "the leader is killed"),
    "nginx-redis-bucket": ("nginx with Lua and Redis", "Redis is killed"),
    "traefik": ("Traefik with Redis", "Redis is killed"),
    "haproxy": ("HAProxy with peers", "no store to kill"),
    "nginx": ("nginx, a limit in each", "no store to kill"),
}


def across(second: float, seconds: int) -> float:
    return LEFT + second / seconds * (WIDTH - LEFT - RIGHT)


def panel(name: str, admitted: list[int], top: int) -> list[str]:
    """One gateway's admissions in each second, on the scale that all share."""
    title, fault = TITLES[name]
    bottom, seconds = top + PANEL, len(admitted)

    def up(count: int) -> float:
        return bottom - min(count, OFFERED) / OFFERED * PANEL

    out = [
        f'<text x="12" y="{top + 38}" font-size="14">{title}</text>',
        f'<text x="12" y="{top + 56}" fill="#555555">{fault}</text>',
    ]
    if "killed" in fault:
        start, end = (across(second, seconds) for second in FAULT)
        out.append(f'<rect x="{start:.1f}" y="{top}" width="{end - start:.1f}" height="{PANEL}" fill="#f6e3d8"/>')
    for count in (0, LIMIT, OFFERED):
        dashes = ' stroke-dasharray="4 3"' if count == LIMIT else ""
        out.append(f'<path d="M{LEFT} {up(count):.1f}H{WIDTH - RIGHT}" stroke="#aaaaaa"{dashes}/>')
        out.append(f'<text x="{LEFT - 6}" y="{up(count) + 4:.1f}" text-anchor="end" fill="#555555">{count}</text>')
    steps = "".join(f"V{up(count):.1f}H{across(second + 1, seconds):.1f}" for second, count in enumerate(admitted))
    out.append(f'<path d="M{LEFT} {up(admitted[0]):.1f}{steps}" fill="none" stroke="#1f5fa8" stroke-width="2"/>')
    return out


def main() -> None:
    lines: dict[str, list[int]] = {}
    for name, _, admitted in csv.reader(sys.stdin):
        lines.setdefault(name, []).append(int(admitted))
    names = [name for name in TITLES if name in lines]
    if not names:
        sys.exit(f"the table has none of these peers: {', '.join(TITLES)}")
    axis, seconds = TOP + len(names) * (PANEL + GAP) + 4, len(lines[names[0]])
    heading = f"Requests admitted each second by three gateways: {LIMIT} allowed, {OFFERED} offered"
    out = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {axis + 14}" font-family="sans-serif" font-size="12">',
        f'<rect width="{WIDTH}" height="{axis + 14}" fill="white"/>',
        f'<text x="12" y="26" font-size="15">{heading}</text>',
    ]
    for number, name in enumerate(names):
        out += panel(name, lines[name], TOP + number * (PANEL + GAP))
    for second in range(0, seconds + 1, 5):
        out.append(f'<text x="{across(second, seconds):.1f}" y="{axis}" text-anchor="middle">{second} s</text>')
    print("\n".join([*out, "</svg>"]))


main()
