"""What a seat costs."""

BASE = 100


def per_seat(seats: int) -> float:
    discount = 0.9 if seats > 20 else 1.0
    return discount * BASE / seats
