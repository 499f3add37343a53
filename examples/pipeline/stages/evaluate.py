#!/usr/bin/python3
#SBATCH --time=10
"""Publishes the model's root mean square error on the test data."""

import json
import math
import subprocess
import sys

inputs = json.loads(sys.argv[1])
with open(inputs["model"]) as file:
    model = json.load(file)
with open(inputs["test_data"]) as file:
    samples = json.load(file)

squares = [(model["slope"] * x + model["intercept"] - y) ** 2 for x, y in samples]
error = math.sqrt(sum(squares) / len(squares))
subprocess.run(["muster", "output", "set", f"rmse:={error:.3f}"], check=True)
