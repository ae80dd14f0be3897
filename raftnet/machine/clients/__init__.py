"""What is kept for each client: its sessions, and the stored replies that answer its retries."""
