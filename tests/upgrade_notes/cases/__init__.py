"""The cases: one for each file of resources. The modules add their requests, by topic."""

from case import RESOURCES, Case, Stops

from . import callers, content, limits, routes

__all__ = ["CASES", "callers", "content", "limits", "routes"]

WITH_REQUESTS = {kind.note: kind for kind in Case.__subclasses__()}
CASES: list[type[Case]] = [
    WITH_REQUESTS.get(file.stem) or type(file.stem, (Case,), {"note": file.stem, "stops": Stops.NOTHING})
    for file in sorted(RESOURCES.glob("*.diff"))
]
