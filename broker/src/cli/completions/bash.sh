# shellcheck shell=bash
# Completions of milena for bash. To load them: eval "$(milena completions bash)"

_milena() {
    local line=${COMP_LINE:0:COMP_POINT} words candidate
    # COMP_WORDS would split host:port and key=value.
    read -ra words <<<"$line"
    [[ $line == *[[:space:]] ]] && words+=("")
    COMPREPLY=()
    while read -r candidate _; do
        COMPREPLY+=("$candidate")
    done < <("${1/#\~/$HOME}" complete -- "${words[@]:1}" 2>/dev/null)
}

complete -o bashdefault -o default -F _milena milena
