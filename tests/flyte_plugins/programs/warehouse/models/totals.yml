models:
  - name: totals
    columns:
      - name: bird
        data_tests: [unique]
