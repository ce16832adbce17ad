import numpy as np
from sklearn.decomposition import TruncatedSVD
from sklearn.feature_extraction.text import TfidfVectorizer

DIMENSIONS = 128


def write_vectors(tickets, path) -> None:
    counts = TfidfVectorizer(analyzer="char_wb", ngram_range=(2, 4), lowercase=False).fit_transform(tickets.text)
    vectors = TruncatedSVD(DIMENSIONS, random_state=0).fit_transform(counts)
    np.savez(path, vectors=vectors, teams=tickets.team.to_numpy(str))
