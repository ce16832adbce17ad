"""A second module of the code bundle, which workers must be able to import."""


def square(n):
    return n * n
