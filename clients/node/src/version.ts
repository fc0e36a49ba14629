/** As in package.json, which a bundle does not contain. */
export const VERSION = '1.4.0';
