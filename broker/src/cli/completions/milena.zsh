#compdef milena
# Completions of milena for zsh. To load them after compinit: eval "$(milena completions zsh)"

_milena() {
    local -a candidates
    candidates=(${(f)"$(${~words[1]} complete -- "${(@)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"})
    if (( $#candidates )); then
        candidates=("${(@)candidates/$'\t'/:}")
        _describe milena candidates
    else
        compset -P 1 '-*='
        _files
    fi
}

# As a file in $fpath, this script is itself the function _milena.
if [[ $funcstack[1] == _milena ]]; then
    _milena "$@"
else
    compdef _milena milena
fi
