#!/usr/bin/env bash
# Whether Spin accepts an inline depends on the spelling of its parameter. A call is rejected if the parameter's name
# is merely a prefix of a field name in the argument, such as r and "client.request". The same model runs once the
# parameter is called q, although that letter also occurs in the field name.
#
# Seen with Spin 6.5.2: "Error: formal par of set used in structure name" for r, and "kind=1" for q.
# Exits 0 while that is so. Needs Debian 12's apt-get and gcc.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq spin=6.5.2+dfsg-1 2>/dev/null
dpkg -x spin_*.deb spin
for name in r q; do
	cat > model.pml <<MODEL
typedef Request { byte kind };
typedef Client { Request request };
Client client;
inline set($name) { $name.kind = 1 }
init { set(client.request); printf("kind=%d\n", client.request.kind) }
MODEL
	echo "parameter $name:"
	{ spin/usr/bin/spin model.pml || true; } | tee "$name.out"
done
grep -q "formal par of set used in structure name" r.out
grep -q "kind=1" q.out
