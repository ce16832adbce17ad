visits: 7
