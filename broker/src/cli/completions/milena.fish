# Completions of milena for fish. To load them: milena completions fish | source

function __milena_candidates
    set -l words (commandline -opc)
    set -l begun (commandline -ct)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -e words[1]
    command -q $program; and $program complete -- $words "$begun" 2>/dev/null
end

complete -c milena -f -n '__milena_candidates | string length -q' -a '(__milena_candidates)'
