stages:
  ingest:
    cmd: python stages.py ingest
    deps: [src/triage/data, src/triage/tables.py]
    outs: [out/raw.parquet]
  clean:
    cmd: python stages.py clean
    deps: [out/raw.parquet, src/triage/clean.sql, src/triage/tables.py, src/triage/text.py]
    outs: [out/tickets.parquet]
  profile:
    cmd: python stages.py profile
    deps: [out/tickets.parquet]
    outs: [out/stats.json]
  embed:
    cmd: python stages.py embed
    deps: [out/tickets.parquet, src/triage/embedding.py]
    outs: [out/vectors.npz]
  sweep:
    cmd: python stages.py sweep
    deps: [out/vectors.npz, src/triage/model.py]
    params: [src/triage/config.yaml: [sweep]]
    outs: [out/scores.json]
  fit:
    cmd: python stages.py fit
    deps: [out/vectors.npz, out/scores.json, src/triage/model.py]
    outs: [out/model.joblib, out/loss.json]
  report:
    cmd: python stages.py report
    deps: [out/stats.json, out/scores.json, out/loss.json, src/triage/page.py, src/triage/report.html]
    params: [src/triage/config.yaml: [title]]
    outs: [out/report.html]
