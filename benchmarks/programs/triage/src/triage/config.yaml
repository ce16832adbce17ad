title: Ticket triage
sweep: [0.1, 1.0, 10.0]
