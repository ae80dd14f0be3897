"""What people type and save: times, sizes, addresses, options, texts. Read here, nowhere else."""
