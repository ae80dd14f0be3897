"""What a node needs from the operating system: memory, disks, descriptors, time zones, threads."""
