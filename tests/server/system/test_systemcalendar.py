"""The real calendar reads each zone's file once, and notices a zone that is installed later."""

import unittest
from datetime import UTC
from unittest import mock

from raftnet.server.system import systemcalendar


class TestSystemCalendar(unittest.TestCase):
    def test_zones_are_cached_and_missing_ones_are_looked_for_again(self):
        calendar = systemcalendar.SystemCalendar()
        with (
            mock.patch.object(systemcalendar, "load_zone", side_effect=[None, UTC]) as load,
            mock.patch.object(systemcalendar, "time") as time,
        ):
            for now, expected, loads in ((1, None, 1), (2, None, 1), (11, UTC, 2), (99, UTC, 2)):
                time.monotonic.return_value = now
                self.assertEqual((calendar.zone("Some/Zone"), load.call_count), (expected, loads))
