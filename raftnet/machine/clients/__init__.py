"""The sessions of clients, and the stored replies that answer their retries."""
