# Progress messages with the time since the outermost script started, and waiting for a step. Sourced.

export UP_STARTED=${UP_STARTED:-$(date +%s)}

log() {
  local seconds=$(($(date +%s) - UP_STARTED))
  printf '[%2d:%02d] %s\n' $((seconds / 60)) $((seconds % 60)) "$*" >&2
}

eventually() { # COMMAND...: repeats it for up to ten minutes. Only the last attempt shows its error.
  local deadline=$((SECONDS + 600))
  while [ $SECONDS -lt $deadline ]; do
    "$@" >/dev/null 2>&1 && return
    sleep 1
  done
  "$@" >/dev/null
}
