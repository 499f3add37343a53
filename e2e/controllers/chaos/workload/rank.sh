#!/bin/bash
# One rank of a job. It runs in the workload's directory, and logs in the form that history.ParseLog reads.
#
#   rank.sh work STEPS         does that many steps
#   rank.sh fail_once STEPS    the same, but its first attempt then fails
#   rank.sh train every N      goes on until the file "stop" exists; rank 0 saves every N steps
#   ... crash_after STEPS      the same, but rank 0 fails when the attempt has done that many steps
#   rank.sh train paced KEEP   the same, but it saves only while there are at most KEEP checkpoints
#   rank.sh pick STEPS         trains from the newest directory that it finds, and fails in a save after that many steps
#   rank.sh replica            is a replica group of one node until "stop" exists; it logs its group as rank, and its restarts as step
set -eu
shopt -s nullglob
readonly step_seconds=0.5 checkpoints=checkpoints/$SLURM_JOB_NAME
step=${MUSTER_CHECKPOINT_STEP:-0}
listed=none local_step=0 rank=${MUSTER_GROUP:-$SLURM_PROCID}

log() { # KIND [STEP...]
	echo "${EPOCHREALTIME/./} $SLURM_JOB_ID $MUSTER_ATTEMPT $rank $SLURMD_NODENAME $1 $step ${*:2}" \
		>>"logs/$SLURM_JOB_ID.$MUSTER_ATTEMPT.$rank.${MUSTER_GROUP_RESTARTS:-0}"
}

advance() {
	sleep $step_seconds
	step=$((step + 1))
	log heartbeat
}

# A safetensors file whose only tensor is the step. It is written slowly, so that a kill can tear it.
print_checkpoint() {
	printf '\x60\0\0\0\0\0\0\0%-96s' '{"optimizer.step":{"dtype":"U8","shape":[16],"data_offsets":[0,16]}}'
	sleep $step_seconds
	printf '%016d' $step
}

save_every() { # N IS_LAST
	if (($2 || step % $1 == 0)); then
		print_checkpoint >"$checkpoints/step-$step.safetensors"
		log saved
	fi
}

# Retention leaves a torn file alone, which would stop the saves for good. So this one renames.
save_paced() { # KEEP IS_LAST
	local steps=($listed) draft=$checkpoints.$MUSTER_ATTEMPT.draft
	if (($2 || ${#steps[@]} <= $1)); then
		print_checkpoint >"$draft"
		mv "$draft" "$checkpoints/step-$step.safetensors"
		log saved
	fi
}

list_checkpoints() {
	local files=("$checkpoints"/step-*.safetensors) hidden
	for hidden in {checkpoints,"$checkpoints"}/.muster-aside-"$SLURM_JOB_ID"/*.aside; do # What is set aside must not be lost either.
		hidden=$checkpoints/step-${hidden##*-step-}
		hidden=${hidden%.*.aside}
		[[ " ${files[*]} " == *" $hidden "* ]] || files+=("$hidden")
	done
	files=("${files[@]##*/step-}")
	local steps=${files[*]%.safetensors}
	if [[ $steps != "$listed" ]]; then
		listed=$steps
		log listed "$steps"
	fi
}

# Ranks do not wait for each other, so the clock gives the steps of local checkpoints. A failed save is no reason to stop.
save_locally() {
	if [[ -n ${MUSTER_LOCAL_DIR:-} ]] && ((EPOCHSECONDS / 2 > local_step)); then
		local_step=$((EPOCHSECONDS / 2))
		local part=$MUSTER_LOCAL_DIR/$MUSTER_ATTEMPT.$local_step
		mkdir "$part" && echo "$SLURM_PROCID $MUSTER_ATTEMPT $local_step" >"$part/shard" &&
			timeout 2 muster checkpoint commit --local "$part" --step $local_step >/dev/null || true
	fi
}

# Logs the start with the rank, attempt and step that saved the local part, if there is one.
start() {
	if [[ -n ${MUSTER_LOCAL_CHECKPOINT_PATH:-} ]]; then
		log started "$(cat "$MUSTER_LOCAL_CHECKPOINT_PATH/shard" || echo -1)"
	else
		log started
	fi
}

work() {
	while ((step < $1)); do advance; done
}

fail_once() {
	work "$1"
	if ((MUSTER_ATTEMPT == 1)); then
		log failed
		exit 1
	fi
}

train() {
	if ((step > 0)) && [[ $(tail -c 16 "$MUSTER_CHECKPOINT_PATH") != $(printf '%016d' $step) ]]; then
		log unreadable
	fi
	local is_last=0 crash_step=$((${4:-0} > 0 ? step + ${4:-0} : -1))
	until ((is_last)); do
		if [[ -e stop ]]; then is_last=1; fi
		advance
		save_locally
		if ((SLURM_PROCID == 0)); then
			list_checkpoints
			"save_$1" "$2" $is_last
			if ((step == crash_step && !is_last)); then
				log failed
				exit 1
			fi
		fi
	done
}

# Prints the step of each directory among the paths, if the directory is in the given state.
print_steps() { # whole|torn PATH...
	local dir state contents
	for dir in "${@:2}"; do
		state=torn contents=
		[[ $dir =~ step-([0-9]+)[^/]*$ ]]
		read -r contents 2>/dev/null <"$dir/model.safetensors" || true
		if [[ $contents == *0"${BASH_REMATCH[1]}" ]]; then state=whole; fi
		if [[ $state == "$1" ]]; then echo "${BASH_REMATCH[1]}"; fi
	done
}

# Like most frameworks, this takes the highest number without looking inside, and ignores Muster's variables.
start_from_newest_directory() {
	local dir hidden=({checkpoints,"$checkpoints"}/.muster-aside-"$SLURM_JOB_ID"/*.aside)
	step=0
	for dir in "$checkpoints"/step-*; do
		if ((${dir##*-} > step)); then step=${dir##*-}; fi
	done
	log started
	if ((step > 0)) && [[ $(print_steps torn "$checkpoints/step-$step") ]]; then log unreadable; fi
	log torn-aside $(print_steps torn "${hidden[@]}")
	log whole-aside $(print_steps whole "${hidden[@]}")
	log in-place $(print_steps whole "$checkpoints"/step-*)
}

# Attempts take turns to leave no file, a short file and an empty file.
fail_while_saving() { # FILE
	case $((MUSTER_ATTEMPT % 3)) in
	1) print_checkpoint | head -c 110 >"$1" ;;
	2) : >"$1" ;;
	esac
	log failed
	exit 1
}

pick() {
	start_from_newest_directory
	local is_last=0 crash_step=$((step + $1)) file
	until ((is_last)); do
		if [[ -e stop ]]; then is_last=1; fi
		work $((step + 2))
		file=$checkpoints/step-$step/model.safetensors
		mkdir -p "${file%/*}"
		if ((step >= crash_step && !is_last)); then fail_while_saving "$file"; fi
		print_checkpoint >"$file"
		log saved
	done
}

replica() {
	step=$MUSTER_GROUP_RESTARTS
	until log heartbeat && [[ -e stop ]]; do sleep $step_seconds; done
}

[[ $1 == replica || $1 == pick ]] || start
"$@"
log finished
