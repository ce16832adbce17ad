import joblib
import numpy as np
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import log_loss
from sklearn.model_selection import train_test_split

SEED = 0
HELD_OUT = 0.25


def split(path):
    with np.load(path) as stored:
        return train_test_split(stored["vectors"], stored["teams"], test_size=HELD_OUT, random_state=SEED)


def loss_of(classifier, vectors, teams) -> float:
    return round(float(log_loss(teams, classifier.predict_proba(vectors))), 4)


def held_out_loss(path, c: float) -> float:
    vectors, other_vectors, teams, other_teams = split(path)
    return loss_of(LogisticRegression(C=c, max_iter=500).fit(vectors, teams), other_vectors, other_teams)


def train(path, c: float, target) -> float:
    vectors, _, teams, _ = split(path)
    classifier = LogisticRegression(C=c, max_iter=500).fit(vectors, teams)
    joblib.dump(classifier, target)
    return loss_of(classifier, vectors, teams)
