"""A Streamlit page that charts a CSV file of bird counts."""

import pandas as pd
import streamlit as st

st.title("Bird counts")
if file := st.file_uploader("A CSV file with the columns species and count", type="csv"):
    totals = pd.read_csv(file).groupby("species")["count"].sum()
    st.write(f"{totals.sum()} birds of {len(totals)} species")
    st.bar_chart(totals, horizontal=True)
