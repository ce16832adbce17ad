import os
import time

import streamlit as st

st.write(f"Version {os.environ['VERSION']}")
st.write(f"Hello, {st.text_input('Name') or 'nobody'}!")
if file := st.file_uploader("File"):
    st.write(f"{len(file.getvalue())} bytes")
if st.button("Stream"):
    line = st.empty()
    for part in range(1, 5):
        line.write(f"Part {part}")
        time.sleep(1)
