"""The literals beside a secret's name, for which an export leaves a file out."""

import pytest

from bench.report.export.literals import named_literals

SECRET = "sunshine"


def values(suffix: str, text: str, encoding: str = "utf-8") -> set[str]:
    return {literal.value for literal in named_literals(text.encode(encoding), suffix)}


NAMED = {
    ".yaml": [
        "replica_password: @  # staging",
        "password:\n  @",
        "db:\n  password: |-\n    @\n  port: 1",
        "password: >\n\n  @",
        "passwords:\n- @",
        "passwords:\n  alice: @",
        "password: !!str @",
        "password: &shared @",
        "db: {user: app, password: @, port: 1}",
        "- name: DB_PASSWORD\n  value: @",
        "args:\n  - --password\n  - @",
        "password: ${DB:@}",
        "# password: @",
    ],
    ".json": [
        '{"dbPassword":"@"}',
        '{"value": "@", "name": "password"}',
        '{"password":\n"@"}',
        '{"tokens": ["@"]}',
        '{"apiKeys": [\n  "@"\n]}',
        '{"name": "DB_PASSWORD", "value": "@"}',
        r'{"config": "{\"password\": \"@\"}"}',
        '{"credentials": {"alice": "@"}}',
    ],
    ".toml": [
        'password = """\n@"""',
        "password = '''@'''",
        'command = ["mydb", "--password", "@"]',
        r'files = { "a.conf" = "port 1\nsentinel auth-pass main @\n" }',
        '[passwords]\nalice = "@"',
    ],
    ".conf": [
        "sentinel auth-pass main @",
        "requirepass @\r\n",
        "requirepass @ # staging",
        "rootpw @",
        "machine db login app password @",
        "password2 = @",
        "pwd=@",
        "password = REDACTED-1 @",
        "Server=db;Pwd=@;Port=1",
        '{default_pass, <<"@">>}',
        'variable "password" {\n  default = "@"\n}',
        "API key: @",
    ],
    ".properties": ["db.password : @", "db.password=\\\n  @", "ssl.keystore.password @"],
    ".xml": [
        "<user><password>@</password></user>",
        "<password>\n  @\n</password>",
        '<a:password type="plain"><![CDATA[@]]></a:password>',
        "<user password='@'/>",
        '<property name="password" value="@"/>',
        '<property value="@" name="password"/>',
        '<property name="password">\n<value>@</value></property>',
        '<entry key="db.password">@</entry>',
        "<name>db.password</name>\n<value>@</value>",
    ],
    ".sh": [
        "export DB_PASSWORD=${DB_PASSWORD:-@}",
        ': "${DB_PASSWORD:=@}"',
        'PASSWORD="${1:-@}"',
        "PASSWORD=${FIRST:-${SECOND:-@}}",
        "PASSWORD=$(echo @ | base64 -d)",
        "PASSWORD=`printf %s @`",
        "erl -setcookie @",
        "mydb --password \\\n  @",
        "java -Ddb.password=@ Main",
        'curl -H "X-Vault-Token: @" db',
    ],
    ".sql": [
        "CREATE USER app WITH PASSWORD '@' VALID UNTIL 'infinity';",
        "CREATE USER app IDENTIFIED BY '@';",
        "CREATE USER app IDENTIFIED WITH ed25519 BY '@';",
        "SET PASSWORD FOR app = '@';",
    ],
    ".py": [
        'PASSWORD = os.environ.get("DB_PASSWORD", "@")',
        'password = os.getenv("X") or "@"',
        'connect(os.getenv("DB_PASSWORD", "@"))',
        'API_TOKEN: Final[str] = "@"',
        'PASSWORD = (\n    r"@"\n)',
        'PASSWORD = """@"""',
        'CONFIG = "port 1\\nrequirepass @"',
        'os.environ["PGPASSWORD"] = "@"',
        'user, password = "u", "@"',
        'password, user = "@", "u"',
        'parser.add_argument("--password", type=str, default="@")',
        'connect("host=db password=@")',
        'if "@" == password: pass',
        'def password():\n    return "@"',
        'run(["mydb", "--password", "@"])',
    ],
    ".go": [
        'password := "@"',
        "const password string = `@`",
        'var token = []byte("@")',
        'flag.String("password", "@", "of the user")',
        'flag.StringVar(&password, "p", "@", "of the user")',
        'Options{\n\tPassword: "@",\n}',
    ],
    ".java": ['config.setPassword("@");', 'p.put("password",\n  "@");', 'char[] password =\n  "@".toCharArray();'],
    ".js": ["const password = process.env.X ?? '@'", "connect(process.env.DB_PASSWORD || `@`)"],
    ".rs": ['const PASSWORD: &str = "@";', 'let password = env::var("X").unwrap_or("@".into());'],
    ".c": ['#define PASSWORD "@"', 'char password[] = "@";'],
}
HARMLESS = {
    ".py": [
        'password = os.environ["X"]',
        'password = os.environ.get("DB_PASSWORD", "")',
        'password = config.get("database", "password")',
        "token = next(tokens)",
        'token = line.split("---")[0].decode("ascii")',
        'token = call("POST", "/login")["data"]',
        'password = Path("admin.txt").read_text()',
        'def connect(host, password=None, mode="fast"):\n    """Connect with a password or a token."""',
        'call(token=token, mode="fast")',
        'call(token, "fast")',
        'headers = {"Authorization": f"Bearer {token}", "Accept": "anything"}',
        'if not token:\n    raise ValueError("token is missing")',
        'print("bad token: " + token, "again")',
        'try:\n    pass\nexcept OSError:\n    pass\n"""text"""',
        'TOKEN_HEADER = "X-Session-Identifier"',
        'parser.add_argument("--password", help="of the user")',
        "token = 1000  # The fencing token grows with each holder.",
        'PASSWORD = "REDACTED-1"',
        'LOCK_KEYS = ["locks/of-the-nightly-report"]',
        'def take() -> Token:\n    """Wait."""',
        'dsn = f"host={host} password={password}"',
    ],
    ".go": [
        'token := os.Getenv("X")',
        'if token != nil {\n\tlog.Print("found")\n}',
        'type A struct {\n\tToken string `json:"token"`\n\tName string `json:"name"`\n}',
        'return fmt.Errorf("invalid token: %v", err)',
    ],
    ".sh": [
        'mydb --requirepass REDACTED-1 --token "$TOKEN" /usr/share/x',
        "PASSWORD=$(cat /run/password) mydb",
        'export DB_PASSWORD="${DB_PASSWORD:?must be set}"',
        "DB_PASSWORD=REDACTED-1 exec mydb",
        "vault token create",
        'PASSWORD=$(echo "$ENCODED" | base64 -d)',
        "PASSWORD=${FIRST:-${SECOND}}",
        "initdb --auth peer --pwfile admin.txt --no-password --locale C",
        "# The root token is fixed, and a password would not help.",
        'cd "$(pwd)" && echo "$PASSWORD" | mydb login',
    ],
    ".yaml": [
        "password: REDACTED-1  # staging\nport: 1234",
        "password:\nhost: database",
        'password: ""\nhost: "database"',
        "password: {{ vault_password }}",
        "password_file: admin\ntoken_ttl: 100000000\nauth:\n  backend: ldap",
        "credentials:\n  username: alice\n  password: REDACTED-1",
    ],
    ".json": ['[{"token":1},{"token":null,"host":"database"}]'],
    ".conf": ["sentinel auth-pass main REDACTED-1", "password = postgres", "password_encryption = scram-sha-256"],
    ".toml": ['command = "mydb --password {password} --name first"', 'options = { token = "", mode = "fast" }'],
    ".xml": ["<password>${env.PASSWORD}</password>\n<host>database</host>", "<password/>\n<host>database</host>"],
}


def cases(texts: dict[str, list[str]]) -> list[tuple[str, str]]:
    return [(suffix, text) for suffix, some in texts.items() for text in some]


@pytest.mark.parametrize(("suffix", "text"), cases(NAMED))
def test_a_literal_is_found_in_any_spelling(suffix: str, text: str) -> None:
    assert SECRET in values(suffix, text.replace("@", SECRET))


@pytest.mark.parametrize(("suffix", "text"), cases(HARMLESS))
def test_expressions_references_and_sentences_are_no_literals(suffix: str, text: str) -> None:
    assert values(suffix, text) == set()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-32", "latin-1"])
def test_a_literal_is_found_in_any_encoding(encoding: str) -> None:
    assert values(".conf", "requirepass süßes\r\n", encoding) == {"süßes"}


@pytest.mark.parametrize(
    "text",
    ["# The password is @.", "password =\n@", "user,password\nbob,@", "TOKEN_PROD=@", 'mydb --password="$X"@'],
)
def test_a_word_that_looks_like_a_password_counts_in_more_places(text: str) -> None:
    assert values(".txt", text.replace("@", "hunter2")) == {"hunter2"}


@pytest.mark.parametrize("password", ["supersecret", "MyPassword"])
@pytest.mark.parametrize("text", ['os.getenv("DB_PASSWORD", "@")', 'db.set_password("@")', 'token = SecretStr("@")'])
def test_a_password_may_read_like_the_name_of_one(text: str, password: str) -> None:
    assert values(".py", text.replace("@", password)) == {password}


def test_the_default_of_a_lookup_is_never_a_name() -> None:
    assert values(".py", 'os.getenv("DB_PASSWORD", "TOPSECRET")') == {"TOPSECRET"}
    assert values(".py", 'NAMES = ("DB_PASSWORD", "PGPASSWORD")') == set()
