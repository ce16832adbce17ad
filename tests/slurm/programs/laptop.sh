# What a user does on a laptop after the guide's commands there. The folder has ssh.py, and the guide's sweep.py.
key=$(cat wingbeat-me/key)
get() { curl -sS --cacert wingbeat-me/ca.pem "$@"; }
get -o /dev/null -w 'console %{http_code}\n' -H "Authorization: Bearer $key" https://localhost:7878/v2
cat > page.py <<END
import flyte, flyte.app
env = flyte.app.AppEnvironment("page", args="python -m http.server 8080", resources=flyte.Resources(cpu=1, memory="400Mi"))
END
flyte serve page.py env
url=$(wingbeat apps show page -o json | python -c 'import json, sys; print(json.load(sys.stdin)["browser_url"])')
get -o /dev/null -w "app $url %{http_code}\n" -H "Authorization: Bearer $key" "$url"
host=$(get -o /dev/null -w '%{redirect_url}' -H 'Accept: text/html' "${url%/}/")
get -o /dev/null -w 'login %{redirect_url}\n' -H 'Accept: text/html' "$host"
wingbeat apps stop page
