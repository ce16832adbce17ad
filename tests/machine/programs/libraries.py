"""For each tested library: its import, and an expression that does real work with it."""

CASES = {
    "numpy": (
        "import numpy as np, threadpoolctl",
        "(np.ones((400, 400)) @ np.ones((400, 400))).sum(), np.random.seed(1), np.random.rand(), "
        "{each['num_threads'] for each in threadpoolctl.threadpool_info()}",
    ),
    "scipy": ("from scipy import linalg, stats", "linalg.det(np.eye(300)), stats.norm.rvs(random_state=1)"),
    "pandas": ("import pandas as pd", "pd.DataFrame({'k': list('aab'), 'v': [1, 2, 3]}).groupby('k').sum().to_dict()"),
    "pyarrow": (
        "import pyarrow as pa, pyarrow.parquet as pq",
        "pq.write_table(pa.table({'n': range(9)}), 't'), pq.read_table('t').to_pydict(), pa.cpu_count()",
    ),
    "sklearn": (
        "from sklearn.ensemble import HistGradientBoostingRegressor as Boost",
        "Boost(max_iter=3).fit(np.arange(99.0)[:, None], np.arange(99)).predict([[5]])",
    ),
    "joblib": ("import joblib", "joblib.Parallel(2)(joblib.delayed(abs)(n) for n in (-1, -2)), joblib.cpu_count()"),
    "PIL": ("from PIL import Image", "Image.new('L', (8, 8), 7).resize((2, 2)).tobytes()"),
    "torch": (
        "import torch, torch.utils.data",
        "(torch.ones(400, 400) @ torch.ones(400, 400)).sum(), torch.get_num_threads(), torch.cuda.is_initialized(), "
        "torch.manual_seed(1) and torch.rand(1), torch.ones(2, requires_grad=True).sum().backward(), "
        "list(torch.utils.data.DataLoader(range(3), num_workers=1))",
    ),
    "xgboost": ("import xgboost", "xgboost.XGBRegressor(n_estimators=2).fit(np.eye(9), [1] * 9).predict(np.eye(9))"),
    "lightgbm": (
        "import lightgbm",
        "lightgbm.train({'verbose': -1}, lightgbm.Dataset(np.arange(99.0)[:, None], np.arange(99)), 2).predict([[5]])",
    ),
    "statsmodels": ("import statsmodels.api as sm", "sm.OLS([2, 4, 6], [1, 2, 3]).fit().params"),
    "matplotlib": (
        "import matplotlib.pyplot as plt",
        "len(plt.plot([1, 2])), plt.savefig('p.png'), os.path.getsize('p.png')",
    ),
    "seaborn": ("import seaborn", "len(seaborn.histplot([1, 2, 2]).patches)"),
    "networkx": ("import networkx as nx", "nx.shortest_path(nx.path_graph(4), 0, 3)"),
    "sympy": ("import sympy", "sympy.diff(sympy.Symbol('x') ** 3)"),
    "xarray": ("import xarray", "float(xarray.DataArray([1, 2]).mean())"),
    "transformers": (
        "from transformers import BertConfig, BertModel, BertTokenizerFast",
        "torch.manual_seed(1) and BertModel(BertConfig(vocab_size=9, hidden_size=12, num_hidden_layers=1))"
        ".save_pretrained('bert'), BertModel.from_pretrained('bert')(torch.tensor([[1, 2]])).pooler_output.tolist()",
    ),
    "sentence_transformers": (
        "import pathlib\nfrom sentence_transformers import SentenceTransformer",
        "pathlib.Path('bert/vocab.txt').write_text('[PAD] [UNK] [CLS] [SEP] [MASK] a b'.replace(' ', chr(10))), "
        "SentenceTransformer('./bert').encode(['a b', 'b']).tolist()",
    ),
    "datasets": (
        "import datasets",
        "datasets.Dataset.from_dict({'n': [1, 2, 3]}).map(lambda row: {'m': -row['n']}, num_proc=2)"
        ".shuffle(seed=1).save_to_disk('set'), datasets.load_from_disk('set').to_dict()",
    ),
    "onnxruntime": (
        "import onnxruntime\nfrom onnxruntime.datasets import get_example",
        "onnxruntime.InferenceSession(get_example('sigmoid.onnx')).run(None, {'x': np.ones((3, 4, 5), 'f')})[0].sum()",
    ),
    "duckdb": (
        "import duckdb",
        "duckdb.sql('select sum(range), current_setting($$threads$$) from range(999999)').fetchall()",
    ),
    "boto3": (
        "import boto3",
        "boto3.client('s3', 'eu-west-1', endpoint_url='http://127.0.0.1:1', aws_access_key_id='a', "
        "aws_secret_access_key='b').generate_presigned_url('get_object', {'Bucket': 'b', 'Key': 'k'}).split('?')[0]",
    ),
    "mlflow": (
        "import mlflow",
        "mlflow.log_metric('loss', 0.5), mlflow.end_run(), mlflow.search_runs()['metrics.loss'].tolist()",
    ),
    "langchain": (
        "from langchain.agents import create_agent\nfrom langchain_core.language_models import FakeListChatModel",
        "create_agent(FakeListChatModel(responses=['hi'])).invoke({'messages': ['a']})['messages'][-1].content",
    ),
}
UNTESTED = {
    "sqlalchemy": (
        "import sqlalchemy.orm",
        "sqlalchemy.create_engine('sqlite://').connect().scalar(sqlalchemy.text('select 1'))",
    ),
    "faker": ("import faker", "faker.Faker.seed(1), faker.Faker().city()"),
}
"""Left to the trial import, which the first passes and the second fails."""
UNSEEDED = {
    "datasets": "datasets.fingerprint.generate_random_fingerprint()",
    "duckdb": "duckdb.sql('select random()').fetchall()",
    "faker": "faker.Faker().sha1()",
    "numpy": "np.random.rand()",
    "scipy": "stats.norm.rvs()",
    "pandas": "pd.Series(range(999)).sample(9).tolist()",
    "torch": "torch.rand(3).tolist()",
    "sympy": "sympy.randprime(2, 10**15)",
}
"""These must differ between attempts."""
