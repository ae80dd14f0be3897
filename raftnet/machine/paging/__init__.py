"""Paging: the message bodies of a backlog are kept in page files instead of memory.

    pager.py        decides which bodies are paged, and collects them into pages
    page.py         a page, and PagedBody, which takes the place of a body in its queue
    pagestore.py    writes pages, reads them back, and reads ahead, through the Files port

Paging is no part of the replicated state. Each node decides for itself, and its replies are the
same either way. ../compaction.py frees the pages that only a few bodies still use.
"""
