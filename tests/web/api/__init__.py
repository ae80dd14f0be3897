"""Tests of the routes, without sockets."""
