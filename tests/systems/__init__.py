"""What macOS, WSL 1 and shared folders refuse, and what Python lacks on Windows, imitated;
installing.
"""
