"""Collects the failures of each test, and prints the progress and the summary."""

import time


class Results:
    def __init__(self):
        self.begun = time.monotonic()
        self.tests: dict[str, dict[str, list[str]]] = {}

    def progress(self, text: str):
        print(f"{time.monotonic() - self.begun:5.0f} s  {text}", flush=True)

    def add(self, test: str):
        self.tests.setdefault(test, {})

    def fail(self, test: str, problem: str, place: str = ""):
        """A problem that repeats in further places is printed once."""
        places = self.tests.setdefault(test, {}).setdefault(problem, [])
        places.append(place)

    def finish(self) -> int:
        """Returns the exit code."""
        failed = {test: problems for test, problems in self.tests.items() if problems}
        for test, problems in failed.items():
            print(f"\nFAILED {test}")
            for problem, places in problems.items():
                more = f" and {len(places) - 1} more, last {places[-1]}" if len(places) > 1 else ""
                print(f"    {places[0]}{more}: {problem}" if places[0] else f"    {problem}")
        print(f"\n{len(self.tests) - len(failed)} passed, {len(failed)} failed")
        return 1 if failed else 0
