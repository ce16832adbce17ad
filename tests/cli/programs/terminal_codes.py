"""Terminal codes of every kind. The word `marker` shows that the text was printed."""

CODES = "\x1b]52;c;aGk=\x07\x1b[5;7H\x1b[8m\x1bc\x9b3J\x9d0;title\x9c\x08\u202e\rmarker\x1b]0;open"
