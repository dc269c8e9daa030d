import io
import pickle
from collections.abc import Iterator

import numpy as np
from cases import outcome


def rows() -> Iterator[tuple[object, ...]]:
    # The default integer has 32 bits in a pod.
    grid = np.arange(24, dtype=np.int64).reshape(2, 3, 4)
    yield grid.sum(axis=(0, 2)), (grid**9).max(), grid[grid % 5 == 0], np.einsum("ijk,ijk->j", grid, grid), grid.T.cumsum()[-3:]
    values = np.random.default_rng(1).normal(size=1000)
    yield values[:3], np.round([values.mean(), values.std(), *np.percentile(values, [5, 95])], 10), values.argsort()[:4], np.histogram(values, 4)[0]
    yield np.random.RandomState(1).rand(2), np.random.default_rng().random() == np.random.default_rng().random()
    matrix = values[:16].reshape(4, 4)
    for result in (np.linalg.solve(matrix, values[:4]), np.linalg.svd(matrix)[1], np.linalg.eigvalsh(matrix @ matrix.T), np.polyfit(values[:9], values[9:18], 2)):
        yield (np.round(result, 8),)
    yield np.round(np.sort_complex(np.linalg.eigvals(matrix)), 8), np.round(np.linalg.qr(matrix)[1][0], 8), outcome(np.linalg.inv, np.zeros((2, 2)))
    yield np.round(np.fft.rfft(values[:7]), 8), np.allclose(np.fft.ifft(np.fft.fft(values)), values), outcome(np.fft.fft, [], 0)
    words = np.array(["b", "é", "b", "a"], dtype=np.dtypes.StringDType())
    yield np.unique(words), np.strings.upper(words), np.unique([3, 1, 3], return_counts=True), np.float16(0.1) * 3, np.exp(1j).round(12)
    yield np.datetime64("2040-02-28") + np.timedelta64(36, "h"), np.ma.masked_less([1.0, 5.0, 7.0], 2).mean(), np.loadtxt(io.StringIO("1,2.5\n3,4"), delimiter=",").tolist()
    with np.errstate(all="raise"):
        yield outcome(np.floor_divide, grid, 0), outcome(np.linalg.cholesky, -np.eye(2)), outcome(np.linalg.solve, np.ones((2, 2)), values[:2])
    file = io.BytesIO()
    np.savez_compressed(file, grid=grid)
    yield (np.load(io.BytesIO(file.getvalue()))["grid"] == pickle.loads(pickle.dumps(grid))).all(), outcome(grid.reshape, 5), outcome(grid.__getitem__, 2)
