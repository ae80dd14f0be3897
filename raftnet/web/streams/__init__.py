"""Event streams: source.py has one watch and its readers, streams.py what a reader is sent."""
