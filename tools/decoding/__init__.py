"""The parts of decode.py: frames, files and the replicated state as text."""
