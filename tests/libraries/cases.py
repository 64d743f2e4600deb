"""Ordinary modules that use a library at their top level."""

from __future__ import annotations

from typing import NamedTuple


class Case(NamedTuple):
    """`work` is an expression for a list of results. It may write `word` to files named `*.out`.

    `needs` lists the modules without which the case is skipped. `is_shared` is None if it
    depends on the number of cores or on the build. `check` must be true in a worker with `env`.
    """

    top: str
    work: str
    is_shared: bool | None = True
    needs: str = ""
    check: str = "True"
    env: dict[str, str] | None = None


CASES = {
    "buffers": Case(
        """
        import codecs, csv, ctypes, logging.handlers
        table = csv.writer(open("table.out", "a"))
        binary = codecs.getwriter("utf-8")(open("binary.out", "ab"))
        target = logging.FileHandler("log.out", delay=True)
        logging.root.addHandler(logging.handlers.MemoryHandler(50, target=target))
        libc = ctypes.CDLL(None)
        libc.fopen.restype = ctypes.c_void_p
        stream = ctypes.c_void_p(libc.fopen(b"c.out", b"a"))
        """,
        "[table.writerow([word]), binary.write(word), logging.warning(word),"
        " libc.fputs(word.encode(), stream)]",
    ),
    "generators": Case(
        """
        import faker, numpy, random, sqlite3
        people = faker.Faker()
        own, seeded = random.Random(), numpy.random.default_rng(3)
        sequence = numpy.random.SeedSequence()
        numpy.random.normal()
        database = sqlite3.connect(":memory:")
        database.execute("select random()").fetchall()
        """,
        "[people.uuid4(), own.random(), seeded.random(), numpy.random.normal(),"
        " sequence.generate_state(2), database.execute('select random()').fetchall()]",
    ),
    "process_pool": Case(
        "import concurrent.futures as futures; pool = futures.ProcessPoolExecutor(1)",
        "[list(pool.map(len, [word, word * 2], timeout=60))]",
        is_shared=False,
    ),
    "threads": Case(
        """
        import atexit, concurrent.futures, logging.handlers, queue
        pool = concurrent.futures.ThreadPoolExecutor()
        records = pool.submit(queue.SimpleQueue).result()
        logging.root.addHandler(logging.handlers.QueueHandler(records))
        writer = logging.handlers.QueueListener(records, logging.FileHandler("log.out"))
        writer.start()
        atexit.register(writer.stop)
        """,
        "[pool.submit(logging.warning, word).result()]",
        is_shared=False,
    ),
    "compressed_file": Case(
        "import bz2; file = bz2.open('bz2.out', 'at')", "[file.write(word)]", is_shared=False
    ),
    "requests": Case(
        """
        import requests
        session = requests.Session()
        session.trust_env = False
        session.get(URL)
        """,
        "[session.get(URL).headers['Connection-Id']]",
        is_shared=False,
    ),
    "filelock": Case(
        "from filelock import FileLock; lock = FileLock('turn')",
        "[bool(lock.acquire(timeout=60)), lock.release()]",
        is_shared=False,
        needs="filelock",
    ),
    "tqdm": Case("import tqdm; list(tqdm.trange(2))", "[list(tqdm.trange(3))]", False, "tqdm"),
    "pydantic_settings": Case(
        """
        import pydantic_settings
        class Options(pydantic_settings.BaseSettings):
            inn_rooms: int = 1
        options = Options()
        """,
        "[options.inn_rooms]",
        needs="pydantic_settings",
    ),
    "loguru": Case(
        "import loguru; loguru.logger.add('log.out', buffering=4096)",
        "[loguru.logger.info(word)]",
        needs="loguru",
    ),
    "ids": Case(
        """
        import bson, ulid, uuid_utils
        def draw():
            return [bson.ObjectId().binary[4:9], ulid.ULID().bytes[6:], uuid_utils.uuid4()]
        draw()
        """,
        "draw()",
        needs="bson ulid uuid_utils",
    ),
    "epyxid": Case(
        "from epyxid import XID; first = XID()",
        "[XID().as_bytes()[4:]]",
        is_shared=False,
        needs="epyxid",
    ),
    "pyarrow's generator": Case(
        "from pyarrow.compute import random; first = random(1)",
        "[random(1)[0].as_py()]",
        is_shared=False,
        needs="pyarrow",
    ),
    "unused generators": Case(
        "import epyxid, pyarrow.compute",
        "[epyxid.XID().as_bytes()[4:], pyarrow.compute.random(1)[0].as_py()]",
        needs="epyxid pyarrow",
    ),
    "pyzmq": Case(
        """
        import zmq
        context = zmq.Context.instance()
        def echo():
            with context.socket(zmq.PAIR) as left, context.socket(zmq.PAIR) as right:
                right.connect(f"tcp://127.0.0.1:{left.bind_to_random_port('tcp://127.0.0.1')}")
                right.send_json([1])
                return left.recv_json()
        """,
        "echo()",
        needs="zmq",
    ),
    "joblib": Case(
        "from joblib.externals import loky; pool = loky.ProcessPoolExecutor(1)",
        "[pool.submit(len, word).result(60)]",
        is_shared=False,
        needs="joblib",
    ),
    "torch": Case(
        "import torch; torch.manual_seed(1); torch.seed()",
        "[torch.randn(3).tolist()]",
        needs="torch",
        check="torch.get_num_threads() == 1",
        env={"MKL_NUM_THREADS": "1"},
    ),
    "torch_with_openmp": Case(
        "import torch",
        "[torch.ones(99, 99).sum()]",
        needs="torch",
        check="torch.get_num_threads() == 1",
        env={"OMP_NUM_THREADS": "1"},
    ),
    "torch_with_settings": Case(
        "import torch; torch.manual_seed(1); torch.set_num_threads(1)",
        "[torch.randn(3).tolist(), torch.get_num_threads()]",
        needs="torch",
        env={"MKL_NUM_THREADS": "2"},
    ),
    "numba": Case(
        """
        import numba
        @numba.njit("int64(int64)", parallel=True)
        def total(count):
            result = 0
            for number in numba.prange(count):
                result += number
            return result
        """,
        "[total(1000)]",
        is_shared=None,
        needs="numba",
    ),
    "pandas_with_numexpr": Case(
        "import sys; was_preloaded = 'pandas' in sys.modules; import numexpr, pandas",
        "[pandas.DataFrame({'x': range(99999)}).eval('x * x').sum(), numexpr.get_num_threads()]",
        is_shared=None,
        needs="numexpr",
        check="was_preloaded or PID != os.getpid()",
    ),
    "sklearn_and_scipy": Case(
        """
        import scipy.stats, sklearn.neighbors
        model = sklearn.neighbors.KNeighborsClassifier(1, algorithm="brute")
        model.fit([[0.], [9.]], [0, 1]).predict([[1.]])
        uniform = scipy.stats.uniform()
        """,
        "[model.predict([[8.]]), uniform.rvs()]",
        is_shared=None,
        needs="sklearn",
    ),
    "polars": Case(
        "import polars; numbers = polars.Series(range(50)).shuffle().sort()",
        "[numbers.sum(), numbers.shuffle().to_list()]",
        is_shared=None,
        needs="polars",
    ),
    "duckdb": Case(
        "import duckdb; duckdb.sql('select random()').fetchall()",
        "duckdb.sql('select 6 * 7, random()').fetchall()[0]",
        is_shared=None,
        needs="duckdb",
    ),
    "opencv": Case(
        "import cv2, numpy; picture = cv2.resize(numpy.eye(99), (999, 999))",
        "[cv2.resize(picture, (700, 700)).sum()]",
        is_shared=None,
        needs="cv2",
    ),
}
