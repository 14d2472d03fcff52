#!/usr/bin/env python3
"""Sends the new usage records of one quota to a Stripe meter, each once. See docs/billing.md.

Needs `pip install stripe`, quoratectl with the context of a viewer, and the key in STRIPE_API_KEY.
The key should be allowed to read meters and customers, which are checked first.

The state file has the cursor on its first line, and then the ids of the records after it that Stripe has accepted.
Stripe rejects a repeated identifier only for 24 hours, so a run that resumes later needs those ids.
"""

import argparse
import fcntl
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import stripe


def main() -> None:
    parser = argparse.ArgumentParser(description="Send the new usage records of a quota to a Stripe meter.")
    parser.add_argument("--limit", required=True, help="name of the quota")
    parser.add_argument("--event", required=True, help="event name of the meter, which must sum its values")
    parser.add_argument("--customers", required=True, type=Path, help="JSON file: consumer or subject to Stripe id")
    parser.add_argument("--state", required=True, type=Path, help="file for the cursor; one for each quota and meter")
    parser.add_argument("--field", default="used", choices=["used", "overage"], help="figure to bill (default: used)")
    parser.add_argument("--api-base", default=stripe.DEFAULT_API_BASE, help="URL of Stripe's API")
    options = parser.parse_args()
    key = os.environ.get("STRIPE_API_KEY") or sys.exit("STRIPE_API_KEY is not set")
    client = stripe.StripeClient(key, base_addresses={"api": options.api_base}, max_network_retries=2)
    with open(f"{options.state}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        send_new_records(client, options)


def send_new_records(client: stripe.StripeClient, options: argparse.Namespace) -> None:
    if not options.state.exists():
        store_cursor(options.state, "")
    cursor, *sent = options.state.read_text().split("\n")
    reply = read_records(options.limit, cursor)
    sent_ids = set(sent)
    records = [record for record in reply["records"] if record[options.field] != 0 and record["id"] not in sent_ids]
    customers = json.loads(options.customers.read_text())
    if unknown := {payer(record) for record in records} - customers.keys():
        sys.exit(f"{options.customers} has no Stripe customer for {sorted(unknown)}: nothing was sent")
    check_recipients(client, options.event, {customers[payer(record)] for record in records} - {None, ""})
    with options.state.open("a") as state:
        for record in records:
            if customer := customers[payer(record)]:
                send(client, options.event, record["id"], customer, record[options.field])
                state.write(f"\n{record['id']}")
                state.flush()
                os.fsync(state.fileno())
    store_cursor(options.state, reply["cursor"])


def read_records(limit: str, cursor: str) -> Any:
    command = ["quoratectl", "-o", "json", "usage", "records", f"--limit={limit}", f"--after={cursor}"]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        sys.exit(done.returncode)
    return json.loads(done.stdout)


def payer(record: dict[str, Any]) -> str:
    """An organisation's record has no consumer."""
    return str(record["consumer"] or record["subject"])


def check_recipients(client: stripe.StripeClient, event: str, customers: set[str]) -> None:
    """Stripe accepts an event for an unknown meter or customer, and discards it later."""
    if not customers:
        return
    try:
        meters = client.v1.billing.meters.list({"status": "active", "limit": 100}).auto_paging_iter()
        if not any(meter.event_name == event for meter in meters):
            sys.exit(f"Stripe has no active meter for the event {event}: nothing was sent")
        for customer in sorted(customers):
            if getattr(client.v1.customers.retrieve(customer), "deleted", False):
                sys.exit(f"the Stripe customer {customer} is deleted: nothing was sent")
    except stripe.PermissionError:
        print("warning: the key may not read meters and customers, so they were not checked", file=sys.stderr)
    except stripe.StripeError as error:
        sys.exit(f"{error}: nothing was sent")


def send(client: stripe.StripeClient, event: str, record_id: str, customer: str, value: int) -> None:
    """The event has no timestamp, so it counts in Stripe's open period. A finalized invoice would ignore it."""
    payload = {"stripe_customer_id": customer, "value": str(value)}
    try:
        client.v1.billing.meter_events.create({"event_name": event, "identifier": record_id, "payload": payload})
    except stripe.StripeError as error:
        # An earlier attempt arrived, but its response was lost. This error has no code.
        if f"already exists with identifier {record_id}" not in str(error):
            sys.exit(f"record {record_id}: {error}")


def store_cursor(state: Path, cursor: str) -> None:
    with open(f"{state}.new", "w") as new:
        new.write(cursor)
        new.flush()
        os.fsync(new.fileno())
    os.replace(new.name, state)


if __name__ == "__main__":
    main()
