"""
python3 rows.py DIRECTORY

Prints the rows in the files below DIRECTORY, as the JSON that `Rows` in manifest.ts describes. It reads a copy, because
opening a SQLite database can change its files.
"""
import json, pathlib, re, shutil, sqlite3, sys, tempfile


def read_rows(path):
    if path.suffix == '.db':
        return [number for number, in sqlite3.connect(path).execute('SELECT number FROM orders')]
    if path.suffix == '.sql':
        table = re.search(r'^COPY public\.orders .*\n([\d\n]*)', path.read_text(), re.MULTILINE)
        return [int(number) for number in table[1].split()] if table else []
    if path.suffix == '.txt':
        return [int(number) for number in re.findall(r'<(\d+)>', path.read_text())]
    return []


with tempfile.TemporaryDirectory() as copy:
    shutil.copytree(sys.argv[1], copy, symlinks=True, dirs_exist_ok=True)
    rows = {str(path.relative_to(copy)): read_rows(path) for path in sorted(pathlib.Path(copy).rglob('*'))}
    print(json.dumps({path: numbers for path, numbers in rows.items() if numbers}))
