# Completes the long options of Muster's Slurm-named commands from their --help, and file names otherwise.
_muster_slurm() {
  [[ $2 == -* ]] || return 0
  mapfile -t COMPREPLY < <(compgen -W "$("$1" --help 2>/dev/null | grep -oE -- '--[a-z][a-z0-9-]*' | sort -u)" -- "$2")
}
complete -o default -F _muster_slurm "${BASH_SOURCE[0]##*/}"
