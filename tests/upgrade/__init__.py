"""What commit ea093b1 stored (`stored.zip`, made by storing.py) opens whole. Its nodes go on when
today's version is put into their folder, and are restarted one by one under load.
"""
