"""The parts of tools/experiment.py, a file for each job:

system.py           what is measured, as all of them look; raftnetsystem.py, etcdsystem.py,
                    redissystem.py: each of them
load.py             clients that write all the time, and when each write was acknowledged
plan.py             how much is measured: the whole, or --quick
consistency.py, nodecounts.py, changes.py, amounts.py, recovery.py: the measurements
machine.py          what this machine is, and what else it does
chart.py, plots.py  SVG: axes, lines and dots; the plot of each measurement
report.py           the report in Markdown, and the results for other programs
"""
