"""Writes container images from this machine's programs, without a registry or Docker.

usage: image.py TAG PROGRAM ARCHIVE
"""

import hashlib
import io
import json
import platform
import re
import subprocess
import sys
import tarfile
from pathlib import Path

USER = 65534
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


class Image:
    """An image with one layer. Its user can write to the working directory, /app."""

    def __init__(self, tag: str, program: Path) -> None:
        self.tag = tag
        self.entrypoint = "/" + tag.split(":")[0]
        self.files: dict[str, bytes] = {}
        self.add_program(program, self.entrypoint)

    def add_program(self, program: Path, path: str) -> None:
        self.files[path] = program.read_bytes()

        # ldd fails on a static program, which needs no library.
        listing = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
        for library in re.findall(r"/\S+", listing):
            self.files[library] = Path(library).read_bytes()

    def add_directory(self, directory: Path) -> None:
        self.files |= {str(path): path.read_bytes() for path in directory.rglob("*") if path.is_file()}

    def save(self, path: Path) -> None:
        layer = archive({"app/": b""} | self.files)
        config = {
            "architecture": ARCHITECTURES[platform.machine()],
            "os": "linux",
            "config": {"Entrypoint": [self.entrypoint], "User": f"{USER}:{USER}", "WorkingDir": "/app"},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        }
        manifest = [{"Config": "config.json", "RepoTags": [self.tag], "Layers": ["layer.tar"]}]

        documents = {"manifest.json": json.dumps(manifest).encode(), "config.json": json.dumps(config).encode()}
        path.write_bytes(archive(documents | {"layer.tar": layer}))


def archive(files: dict[str, bytes]) -> bytes:
    """Returns a tar archive. A name that ends with a slash is a directory."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as output:
        for name, content in files.items():
            entry = tarfile.TarInfo(name.strip("/"))
            entry.type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            entry.size, entry.mode, entry.uid = len(content), 0o755, USER
            output.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


if __name__ == "__main__":
    Image(sys.argv[1], Path(sys.argv[2])).save(Path(sys.argv[3]))
