"""A node's access to the operating system: memory, disks, descriptors, time zones, threads."""
