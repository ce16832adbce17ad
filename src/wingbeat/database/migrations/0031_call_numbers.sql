-- Which of its parent's calls of the task an action is, from 1. NULL if the parent did not say.
ALTER TABLE actions ADD COLUMN call_number INTEGER;
