-- Long values in a summary have a digest. Summaries without one are made again from the inputs when they are needed.
DELETE FROM input_summaries;
