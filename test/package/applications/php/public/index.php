<?php
file_put_contents('../executed', ($_GET['id'] ?? '') . "\n", FILE_APPEND);
switch (strtok($_SERVER['REQUEST_URI'], '?')) {
    case '/slow':
        sleep(6);
        exit('slow');
    case '/upload':
        exit((string) strlen(file_get_contents('php://input')));
    case '/events':
        header('Content-Type: text/event-stream');
        header('X-Accel-Buffering: no');
        while (ob_get_level() > 0) ob_end_flush();
        for ($number = 0; $number < 6; $number++) {
            echo "data: $number\n\n";
            flush();
            sleep(1);
        }
        exit;
    default:
        exit(getenv('VERSION')); // A file would show the new version also without a restart.
}
