"""What browsers load: the web console, the login and error pages, reports and log downloads.

Nothing is imported here: commands use the words of the pages, and shall not wait for the whole server.
"""
