"""What each step of `steps.py` does, in Wingbeat and in its peers."""

from dataclasses import dataclass, field


@dataclass
class Account:
    owner: str = "Example Ltd"
    bookings: int = 0
    cents: int = 100_000
    recent: list[str] = field(default_factory=list)


def book(account: Account) -> Account:
    """Books a payment, a fee and each twelfth time the interest."""
    number = account.bookings + 1
    payment = (number * 7919) % 5000 - 2500
    fee = 0 if account.cents > 50_000 else max(25, abs(payment) // 100)
    interest = account.cents * 2 // 1000 if number % 12 == 0 and account.cents > 0 else 0
    entry = f"{number:06}: {'credit' if payment >= 0 else 'debit'} of {abs(payment) / 100:.2f}"
    return Account(account.owner, number, account.cents + payment - fee + interest, [*account.recent[-4:], entry])
