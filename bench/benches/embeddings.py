"""Writes the vectors of the search benchmark: the one-line descriptions of the packages that apt knows, embedded."""

import argparse
import random
import struct
import subprocess
import sys
from pathlib import Path

import numpy
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

# sentence-transformers/all-MiniLM-L6-v2, in the format ONNX.
MODEL = "Xenova/all-MiniLM-L6-v2"
BATCH = 64


def descriptions() -> list[str]:
    lines = subprocess.check_output(["apt-cache", "dumpavail"], text=True).splitlines()
    return sorted({line.partition(": ")[2] for line in lines if line.startswith(("Description:", "Description-en:"))})


def embed(texts: list[str]) -> list[bytes]:
    """Returns a record of an fvecs file for each text: the mean of its tokens, scaled to a length of 1."""
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.enable_padding()
    model = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))
    records = {}
    # Texts of equal length need no padding.
    ordered = sorted(texts, key=lambda text: len(tokenizer.encode(text)))
    for first in range(0, len(ordered), BATCH):
        batch = ordered[first : first + BATCH]
        tokens = tokenizer.encode_batch(batch)
        ids, mask = numpy.array([each.ids for each in tokens]), numpy.array([each.attention_mask for each in tokens])
        states = model.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": 0 * ids})[0]
        for text, vector in zip(batch, (states * mask[:, :, None]).sum(axis=1), strict=True):
            records[text] = struct.pack(f"<i{len(vector)}f", len(vector), *vector / numpy.linalg.norm(vector))
    return [records[text] for text in texts]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("file", type=Path, help="the fvecs file")
    parser.add_argument("--count", type=int, default=51_000, help="of the vectors")
    args = parser.parse_args()
    texts = descriptions()
    if len(texts) < args.count:
        sys.exit(f"apt knows only {len(texts)} descriptions: run 'apt update'")
    args.file.write_bytes(b"".join(embed(random.Random(1).sample(texts, args.count))))


if __name__ == "__main__":
    main()
