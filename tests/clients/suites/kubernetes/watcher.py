"""Records the events of a watch in the background."""

import threading

from support.processes import wait_for


class Watcher:
    def __init__(self, server, revision):
        self.events, self.error = [], None
        threading.Thread(target=self.record, args=(server, revision), daemon=True).start()

    def record(self, server, revision):
        """Resumes after the last event if the stream ends. Listing again would hide a gap."""
        try:
            while True:
                for event in server.watch(revision):
                    if event["type"] == "ERROR":
                        assert event["object"]["code"] >= 500, event
                        break
                    revision = event["object"]["metadata"]["resourceVersion"]
                    self.events.append(event)
        except Exception as error:
            self.error = f"watch through {server.name} failed: {error!r}"

    def wait_for_events(self, count):
        wait_for(f"{count} events", lambda: self.error or len(self.events) >= count)
        assert not self.error, self.error
        return list(self.events)
