<?php
// The same as server.mjs, for PHP's built-in server.
function note(string $event): void {
    file_put_contents('php://stdout', getenv('ACTOR') . " {$_SERVER['HTTP_MAJORITYD_FENCING_TOKEN']} $event\n");
}

do {
    note('step');
    usleep(100_000);
    if (file_exists('abort')) {
        http_response_code(503);
        exit;
    }
} while (!file_exists('finish'));
note('done');
