"""Sockets: connections, dialling, names, frames that come in pieces or damaged."""
