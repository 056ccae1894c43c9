"""Prints the CPU seconds in which hnswlib builds its graph, then the recall and the CPU µs per query of each width."""

import statistics
import sys
import time

import hnswlib
import numpy


def main(path: str, query_count: int, neighbors: int, rounds: int, widths: list[int]) -> None:
    dimensions = int(numpy.fromfile(path, "<i4", 1)[0])
    rows = numpy.fromfile(path, "<f4").reshape(-1, dimensions + 1)[:, 1:]
    rows = rows / numpy.linalg.norm(rows, axis=1)[:, None]
    vectors, queries = rows[:-query_count], rows[-query_count:]
    exact = numpy.argpartition(-queries @ vectors.T, neighbors)[:, :neighbors]
    index = hnswlib.Index("cosine", dimensions)
    index.init_index(len(vectors), M=16, ef_construction=200)
    index.set_num_threads(1)
    start = time.thread_time()
    index.add_items(vectors)
    print(time.thread_time() - start)
    for width in widths:
        index.set_ef(width)
        seconds = []
        for _ in range(rounds):
            start = time.thread_time()
            found, _ = index.knn_query(queries, neighbors)
            seconds.append(time.thread_time() - start)
        right = sum(len(set(one) & set(other)) for one, other in zip(found, exact, strict=True))
        print(right / exact.size, statistics.median(seconds) / query_count * 1e6)


if __name__ == "__main__":
    numbers = [int(word) for word in sys.argv[2:]]
    main(sys.argv[1], numbers[0], numbers[1], numbers[2], numbers[3:])
