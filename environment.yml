# conda env create -f environment.yml && conda activate kvcore && make lab VENV="$CONDA_PREFIX"
# The same packages as pyproject.toml's course and test extras; a test holds the two equal.
name: kvcore
channels:
  - conda-forge
  - nodefaults
dependencies:
  - python=3.12
  - pip>=24
  # the server and its command line
  - msgspec>=0.20,<0.24
  - rich>=13.9
  - time-machine>=3
  - typer>=0.15
  - uvloop>=0.21
  # users with hashed passwords or nkeys
  - bcrypt>=4.2
  - cryptography>=44
  # the course
  - anywidget>=0.9,<1
  - docker-py>=7.1
  - ipykernel>=6.29
  - ipywidgets>=8.1,<9
  - jsonschema<4.25
  - jupyterlab>=4.4,<5
  - matplotlib>=3.9
  - nbval=0.11.*
  - pandas>=3,<4
  - pygments>=2.17
  - pytest>=8.3
  - tqdm>=4.66
  # the tests
  - codespell>=2.4
  - hypothesis>=6.120
  - mypy>=1.14
  - nbclient>=0.10
  - psutil>=6
  - pytest-xdist>=3.6
  - pyyaml>=6.0
  - ruff>=0.9
  - pip:
      - import-linter>=2.7
      - libcst>=1.9
      - mutmut>=3.10,<3.11
      - nats-py>=2.16,<2.17   # conda-forge is some versions behind
      - nbgrader>=0.9.5,<0.10
      - nkeys>=0.2.1,<0.3   # conda-forge has none
      - pdoc>=15
      - rocksdict>=0.3.29,<0.4   # conda-forge has none
      - playwright>=1.49   # conda-forge has no build that drives the system's chromium
      - -e .
