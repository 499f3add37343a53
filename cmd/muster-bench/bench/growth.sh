# The functions that the scripts of growth.yaml call. Each script starts in a new bash, which reads this file first.
set -euo pipefail
RANDOM=$SEED
[[ ! -e variables ]] || . ./variables

# keep NAME VALUE: sets a variable for this script and for the later ones of the case.
keep() {
    [[ $2 ]]
    declare -gx "$1=$2"
    printf 'export %s=%q\n' "$1" "$2" >>variables
}

# shuffle: prints the lines of its input in an order that the seed decides.
shuffle() { awk -v seed="$SEED" 'BEGIN { srand(seed) } { print rand() "\t" $0 }' | sort -n | cut -f2-; }

# joined SEPARATOR: prints the lines of its input as one.
joined() { paste -sd "$1"; }

# lines COUNT COMMAND...: succeeds if the command prints that many lines.
lines() { (($("${@:2}" | wc -l) == $1)); }

# await COMMAND...: repeats a command until it succeeds.
await() { until "$@"; do sleep 0.05; done; }

# named NAME [OPTION...]: prints the id of each job or element of a name, by default of those that have not ended.
named() { squeue -h -r -o %i -n "$@"; }

# copies COUNT OPTION...: submits equal jobs, in the fastest way that the cluster has, and prints their ids.
copies() {
    if [[ -v SLURM_CONF ]]; then
        seq "$1" | xargs -P8 -I@ sbatch --parsable -o /dev/null "${@:2}" --wrap true
    else
        muster submit --count "$1" --parsable -o /dev/null "${@:2}" --wrap true
    fi
}

# queue COUNT NAME OPTION...: submits jobs in sweeps, each with a size and a request that the seed decides. It prints their ids.
queue() {
    local left=$1 count
    RANDOM=$SEED # bash seeds each subshell anew
    while ((left > 0)); do
        count=$((1 + RANDOM % ($1 < 25000 ? 1 + $1 / 25 : 1000)))
        count=$((count < left ? count : left))
        copies $count -J "$2" -t $((10 + RANDOM % 470)) -c $((1 << RANDOM % 4)) -N $((1 + RANDOM % 4)) "${@:3}"
        left=$((left - count))
    done
}

# add_nodes COUNT: adds the partition gpu, whose nodes are powered down and have no machines.
add_nodes() {
    local cpus=$((32 << RANDOM % 3))
    muster apply -f - <<END
node_pools:
  - name: gpu
    max_nodes: $1
    shape: {cpus: $cpus, memory: $((8 * cpus))G, gpus: 8, gpu_type: h100}
    programs: {resume: /bin/true, suspend: /bin/true}
partitions:
  - {name: gpu, nodes: "gpu-[1-$1]"}
END
}

# log_in: gets a token and a login of the console.
log_in() {
    local link
    muster token create bench --user "$(id -un)" --role admin --json >credentials.json
    jq -r .caPem credentials.json >ca.pem
    keep TOKEN "$(jq -r .token credentials.json)"
    link=$(muster console)
    keep CONSOLE "${link%/login*}"
    fetch -c cookies -H "Origin: $CONSOLE" --data-urlencode "link=${link#*#}" "$CONSOLE/login"
}

fetch() { curl -q -sS --fail --cacert ca.pem "$@"; }

# call TYPE METHOD: posts its input to the API.
call() { fetch --http2 -H "Authorization: Bearer $TOKEN" -H "Content-Type: $1" --data-binary @- "https://$MUSTER_CONTROLLERS/muster.api.v1.$2"; }

# json METHOD REQUEST: calls the API with JSON.
json() { call application/json "$1" <<<"$2"; }

# grpc METHOD: calls the API with gRPC. The request is empty, so its frame is five zeros.
grpc() { printf '\0\0\0\0\0' | call application/grpc "$1"; }

# page PATH: gets a page of the console.
page() { fetch -b cookies "$CONSOLE$1"; }

# rest PATH [OPTION...]: starts `muster rest` for one request, so that its CPU time and memory count as the client's.
rest() {
    local url status=0
    coproc exec muster rest --listen 127.0.0.1:0
    local server=$COPROC_PID
    read -r _ _ url <&"${COPROC[0]}"
    fetch -H "X-SLURM-USER-TOKEN: $TOKEN" "${@:2}" "$url$1" || status=$?
    kill "$server"
    wait "$server"
    return $status
}

# python CODE: runs Python with a client, c, and the size, N.
python() {
    python3 -B -c "import itertools, os, muster_client
c = muster_client.Client.from_credentials('credentials.json')
N = $N
$1"
}
