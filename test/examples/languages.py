"""How the programs of examples/ are built and started with Debian's packages."""
import glob
import os
import subprocess

TOP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BUILT = f"{TOP}/build/examples"
JDBC = "/usr/share/java/postgresql.jar"
QUICK_JVM = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")   # a dozen of them have to start
GO = f"{TOP}/build/go"  # see tools/need_go.sh
OTEL_GOPATH = "/usr/share/gocode"
NPM = f"{TOP}/build/npm/node_modules"
NODE_PATH = f"{TOP}/build/unpacked/usr/share/nodejs:{NPM}"
LANGUAGES = ("python", "node", "ruby", "php", "go", "java")
# what has to succeed for a language, or its example with OpenTelemetry, to be tested
NEEDED = {
    "ruby": ["/usr/bin/ruby", "-rpg", "-e", ""],
    "php": ["/usr/bin/php", "-r", "exit(count(array_diff(['pdo_pgsql', 'pcntl', 'curl'], get_loaded_extensions())));"],
    "go": ["test", "-x", f"{GO}/usr/bin/go"],
    "java": ["test", "-x", "/usr/bin/javac", "-a", "-f", JDBC],
    "node-otel": ["test", "-d", f"{NPM}/@opentelemetry/sdk-trace-node"],
    "go-otel": ["test", "-d", f"{OTEL_GOPATH}/src/go.opentelemetry.io/otel/sdk/trace"],
}


def installed(name: str) -> bool:
    try:
        return name not in NEEDED or subprocess.run(NEEDED[name], stderr=subprocess.DEVNULL).returncode == 0
    except FileNotFoundError:
        return False


def build(language: str) -> None:
    os.makedirs(BUILT, exist_ok=True)
    if language == "go":    # Debian's packages of Go libraries are found in GOPATH mode
        names = [name for name in os.listdir(f"{TOP}/examples/go") if name != "tracing" or installed("go-otel")]
        subprocess.run([f"{GO}/usr/bin/go", "build", "-o", f"{BUILT}/", *(f"./{name}" for name in names)],
                       cwd=f"{TOP}/examples/go", check=True,
                       env={**os.environ, "GO111MODULE": "off", "CGO_ENABLED": "0", "GOFLAGS": "-buildvcs=false",
                            "GOPATH": f"{GO}/usr/share/gocode:{OTEL_GOPATH}", "GOCACHE": f"{GO}/cache"})
    elif language == "java":
        subprocess.run(["/usr/bin/javac", "-d", BUILT, *glob.glob("*.java", root_dir=f"{TOP}/examples/java")],
                       cwd=f"{TOP}/examples/java", check=True)


def command(language: str, name: str) -> list[str]:
    source = f"{TOP}/examples/{language}/{name}"
    return {
        "python": ["/usr/bin/python3", "-B", f"{source}.py"],
        "node": ["node", f"{source}.js"],
        "ruby": ["/usr/bin/ruby", f"{source}.rb"],
        "php": ["/usr/bin/php", f"{source}.php"],
        "go": [f"{BUILT}/{name}"],
        "java": ["/usr/bin/java", *QUICK_JVM, "-cp", f"{JDBC}:{BUILT}", name.title().replace("_", "")],
    }[language]
