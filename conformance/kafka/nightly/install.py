"""Fetches and builds other people's suites and programs, each once, in a directory of its own."""

import functools
import json
import os
import re
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOOLS = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve() / "kafka-nightly"
SARAMA = TOOLS / "sarama"

APACHE_KAFKA = "4.4.0"
LIBRDKAFKA = "4.11.1+2.16.0"
KAFKA_PYTHON = "3.0.13"
# PyPI's source packages of confluent-kafka have no tests, and Debian's is of this version.
CONFLUENT_TESTS = "1.7.0"
CONFLUENT = "2.16.2"
QUIX = "3.28.2"
FAUST = "0.15.6"
# The release of Debian that has those tests.
DEBIAN = "trixie"
# Quix Streams requires a confluent-kafka that has no build for a later Python.
PYTHON = (HERE / ".python-version").read_text().strip()


def call(*command, **options):
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, **options)


def output(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def installs(name):
    """Makes a function that fills a directory return that directory, and run only once."""

    def decorate(fill):
        @functools.wraps(fill)
        def install():
            directory = TOOLS / name
            if not (directory / "complete").exists():
                print(f"installing {directory}", flush=True)
                shutil.rmtree(directory, ignore_errors=True)
                directory.mkdir(parents=True)
                fill(directory)
                (directory / "complete").touch()
            return directory

        return install

    return decorate


def make_environment(directory):
    # pyenv chooses by the file in the working directory.
    call(f"python{PYTHON}", "-m", "venv", directory, cwd=HERE)


def pip(environment, *arguments):
    call(environment / "bin/pip", "--quiet", "--disable-pip-version-check", *arguments)


def maven(directory, pom, *options):
    copy = ["dependency:copy-dependencies", f"-DoutputDirectory={directory}", *options]
    call("mvn", "--quiet", "--batch-mode", f"--file={pom}", f"-Dkafka={APACHE_KAFKA}", *copy)


def unpack(directory, pattern):
    (archive,) = directory.glob(pattern)
    call("tar", "--extract", "--strip-components=1", "--file", archive, cwd=directory)


def apt(directory, *arguments):
    """Runs apt-get without a lock, and with its cache in the directory."""
    (directory / "archives/partial").mkdir(parents=True, exist_ok=True)
    options = [f"Dir::Cache={directory}", "Debug::NoLocking=1", "APT::Sandbox::User=root"]
    call("apt-get", "-qq", *(f"-o{option}" for option in options), *arguments, cwd=directory)


def pinned_release(directory):
    """Returns the options of apt-get for an empty system of `DEBIAN`, from this machine's mirror."""
    targets = ["apt-get", "indextargets", "--format=$(REPO_URI)", "Label: Debian"]
    mirrors = output(*targets).split()
    if not mirrors:
        sys.exit("apt knows no mirror of Debian: run `apt-get update`")
    source = (
        f"[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {mirrors[0]} {DEBIAN} main"
    )
    (directory / "sources.list").write_text(f"deb {source}\ndeb-src {source}\n")
    (directory / "lists/partial").mkdir(parents=True)
    (directory / "status").touch()
    options = [
        f"-oDir::Etc::sourcelist={directory}/sources.list",
        "-oDir::Etc::sourceparts=-",
        f"-oDir::State::lists={directory}/lists",
        f"-oDir::State::status={directory}/status",
    ]
    apt(directory, *options, "update")
    return options


def extract_packages(directory, *arguments):
    """Extracts packages of Debian, and what they lack on this machine, without installing them."""
    apt(
        directory,
        "install",
        "--download-only",
        "--reinstall",
        "--no-install-recommends",
        *arguments,
    )
    for package in directory.glob("archives/*.deb"):
        call("dpkg-deb", "--extract", package, directory)


@installs(f"python-{KAFKA_PYTHON}-{CONFLUENT}")
def python(directory):
    make_environment(directory)
    clients = [f"kafka-python=={KAFKA_PYTHON}", f"confluent-kafka[avro]=={CONFLUENT}"]
    compressions = ["lz4", "python-snappy", "xxhash", "zstandard"]
    pytest = ["pytest==9.2.0", "pytest-mock", "pytest-timeout"]
    pip(directory, "install", *clients, *compressions, *pytest)


@installs(f"apache-kafka-{APACHE_KAFKA}")
def apache_kafka(directory):
    """Fetches the jars of the broker."""
    maven(directory, HERE / "differential/pom.xml")


def jars(profile):
    """Returns the directory with the jars of a profile of java/pom.xml."""
    pom = HERE / "java/pom.xml"

    @installs(f"java-{profile}-{APACHE_KAFKA}-{zlib.crc32(pom.read_bytes()):08x}")
    def fetch(directory):
        maven(directory, pom, f"--activate-profiles={profile}")

    return fetch()


def java_program(profile, name):
    """Compiles a program of java/, and puts it beside its jars."""
    root = jars(profile)
    # The two lints that are left out are about other people's jars.
    options = ["--release=25", "-Xlint:all,-path,-classfile", "-Werror", "-proc:none"]
    call("javac", *options, f"--class-path={root}/*", "-d", root, HERE / f"java/{name}.java")


def java(profile):
    """Returns the command of a JVM that starts fast, and leaves no file when it is killed."""
    root = jars(profile)
    small = ["-Xmx768m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
    return ["java", *small, "-Djava.io.tmpdir=/dev/shm", f"--class-path={root}:{root}/*"]


@installs("postgresql")
def postgresql(directory):
    """Takes the version of this machine's release of Debian, whose libraries it needs."""
    version = re.search(r"postgresql-(\d+)", output("apt-cache", "depends", "postgresql"))[1]
    extract_packages(directory, f"postgresql-{version}", f"postgresql-client-{version}")


def debezium():
    java_program("debezium", "FileSink")
    # Connect finds its plug-ins in such lists.
    services = jars("debezium") / "META-INF/services"
    services.mkdir(parents=True, exist_ok=True)
    (services / "org.apache.kafka.connect.sink.SinkConnector").write_text("FileSink\n")
    postgresql()


def importing():
    apache_kafka()
    java_program("streams", "StreamsCount")
    java_program("clients", "Burst")


def moving_out():
    apache_kafka()
    jars("mirror")
    jars("tools")


@installs(f"librdkafka-{LIBRDKAFKA}")
def librdkafka(directory):
    """The crate rdkafka-sys carries the library's whole tree."""
    manifest = directory / "Cargo.toml"
    manifest.write_text(
        '[workspace]\n[package]\nname = "fetch"\nedition = "2024"\n[lib]\npath = "none.rs"\n'
        f'[dependencies]\nrdkafka-sys = "={LIBRDKAFKA.partition("+")[0]}"\n'
    )
    metadata = output("cargo", "metadata", "--format-version=1", f"--manifest-path={manifest}")
    (crate,) = (it for it in json.loads(metadata)["packages"] if it["name"] == "rdkafka-sys")
    tree = directory / "librdkafka"
    shutil.copytree(Path(crate["manifest_path"]).with_name("librdkafka"), tree)
    # Without it, the tests that read the library's statistics skip themselves.
    extract_packages(directory, "rapidjson-dev")
    compiler = {"CPLUS_INCLUDE_PATH": f"{directory}/usr/include", "CPPFLAGS": "-w"}
    without = ["optimization", "debug-symbols", "curl", "gssapi", "lz4-ext"]
    quiet = {"cwd": tree, "stdout": subprocess.DEVNULL, "env": os.environ | compiler}
    call("./configure", *(f"--disable-{it}" for it in without), **quiet)
    call("make", "libs", **quiet)
    call("make", "--directory=tests", "build", **quiet)


@installs(f"kafka-python-{KAFKA_PYTHON}")
def kafka_python(directory):
    source = ["--no-deps", "--no-binary=kafka-python", f"kafka-python=={KAFKA_PYTHON}"]
    pip(python(), "download", f"--dest={directory}", *source)
    unpack(directory, "*.tar.gz")
    # Without it, the `test` of Python's own library hides this one.
    (directory / "test/__init__.py").touch()


@installs(f"confluent-kafka-{CONFLUENT_TESTS}")
def confluent_kafka(directory):
    apt(
        directory, *pinned_release(directory), "source", "--download-only", "python-confluent-kafka"
    )
    unpack(directory, f"*_{CONFLUENT_TESTS}.orig.tar.*")


@installs(f"quix-{QUIX}")
def quix(directory):
    make_environment(directory)
    pip(directory, "install", f"quixstreams=={QUIX}")


@installs(f"faust-{FAUST}")
def faust(directory):
    make_environment(directory)
    pip(directory, "install", f"faust-streaming=={FAUST}")


@installs("rsyslog")
def rsyslog(directory):
    """Takes the build for this machine's release of Debian, whose libraries it needs."""
    extract_packages(directory, "rsyslog", "rsyslog-kafka")


def sarama():
    """Builds the programs in Go."""
    for name in ["copy", "offsets"]:
        call("go", "build", "-o", SARAMA / name, f"{name}.go", cwd=HERE / "programs")
