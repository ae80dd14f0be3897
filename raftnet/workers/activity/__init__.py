"""Encodes and reads the records that workers keep about their jobs, without I/O.

    figures/    counts, durations and running jobs, which pools and Celery's workers publish
    history/    the records of finished jobs

- jobdetails.py: reads one job with its timeline; report/jobtexts.py turns that into text.
- tracebacks.py: the keys and values of stored tracebacks.

celery/, report/ and web/ import only this folder of workers/.
"""
