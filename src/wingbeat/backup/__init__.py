"""Online backups in a format that is independent of the database engine and of the data folder's path."""


class BackupError(Exception):
    """A backup cannot be created or restored; the message says why and what to do."""
