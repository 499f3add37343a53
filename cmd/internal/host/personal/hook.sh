# shellcheck shell=bash disable=SC1090,SC2043,SC2139
# Keeps Muster's commands ahead of Slurm's in a shell whose profile, modules or script change PATH. muster start fills in the words
# between at signs. Every POSIX shell must be able to parse this file. The commands are not wrapped in functions, which exec,
# timeout and Python would not see, and which would take the signals that a script sends to `srun &`.
{
	[ -z "${_muster_commands-}" ] || return 0
	_muster_commands=@COMMANDS@

	# _muster_repair runs before each command of bash. Its argument keeps the value of $_.
	_muster_repair() {
		if [[ ${PATH-} != "$_muster_commands":* ]]; then
			PATH=$_muster_commands:${PATH+${PATH//":$_muster_commands:"/:}}
		fi
		if [[ ${BASH_ENV-} != "$_muster_commands/muster-hook.sh" ]]; then
			export MUSTER_SITE_BASH_ENV="${BASH_ENV-}" BASH_ENV="$_muster_commands/muster-hook.sh"
		fi
		export SLURM_CONF="$_muster_commands/slurm.conf"
		# With functrace, a script's RETURN trap would also run when the functions that it calls return.
		[[ $BASH_COMMAND != trap\ *RETURN* ]] || set +o functrace
		case ${FUNCNAME[1]-} in
		/* | _muster_run) _muster_callee=$BASHPID ;;
		*) _muster_caller=$BASHPID _muster_callee= ;;
		esac
	}

	# _muster_run stands in for a command that is called by its path. It replaces a process that bash forked just for this call,
	# so that $! is the command itself.
	_muster_run() {
		if [[ ${_muster_callee-} == "$BASHPID" && ${_muster_caller-} != "$BASHPID" ]]; then
			exec "$@"
		fi
		"$@"
	}

	if [ -z "${BASH_VERSION-}" ]; then
		export PATH="$_muster_commands:$PATH" SLURM_CONF="$_muster_commands/slurm.conf"
		for _muster_name in @NAMES@; do
			alias "$_muster_name=\"\$_muster_commands\"/$_muster_name"
		done
		return 0
	fi
	if ! shopt -oq posix; then
		for _muster_dir in @SLURM_DIRS@; do
			[[ $_muster_dir != *[!A-Za-z0-9_./+-]* ]] || continue # It cannot be in a function's name.
			for _muster_name in @NAMES@; do
				eval "$_muster_dir/$_muster_name() { _muster_run \"\$_muster_commands/$_muster_name\" \"\$@\"; }"
			done
		done
		if [[ ${BASH_ENV-} == */muster-hook.sh && -r ${MUSTER_SITE_BASH_ENV-} ]]; then
			. "$MUSTER_SITE_BASH_ENV"
		fi
	fi
	set -o functrace
	trap '{ _muster_repair "$_"; } 2>/dev/null' DEBUG
} 2>/dev/null # This hides the trace of bash -x.
