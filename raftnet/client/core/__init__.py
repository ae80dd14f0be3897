"""The client's rules without I/O, shared by the blocking and the asyncio client."""
